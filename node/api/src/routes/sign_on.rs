//! The routes of sign-on.

use crate::http::route::{Permission, QueueAccess};
use crate::resources::sign_on::flows::{
    self, DeviceLogin, DevicePoll, LoginFinish, LoginOffer, LoginStart, PendingLogin, StartedLogin,
};
use crate::resources::sign_on::logins::{self, LoginPage, LoginView, Me};
use crate::resources::sign_on::settings::Settings;
use crate::resources::sign_on::setup::{self, SignOnView};
use crate::routes::operation::Content::Json;
use crate::routes::operation::{Handler, Heading, Operation, operation};
use crate::type_schema::schema_of;
use futures::FutureExt;
use std::future::ready;

pub(super) fn operations() -> Vec<Operation> {
    [of_admins(), of_strangers(), of_callers()].into_iter().flatten().collect()
}

fn of_admins() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/sign-on", "showSignOn", "Show the single sign-on provider and rules")
            .served(Permission::Admin, QueueAccess::Refused, |api, _| setup::show(api).boxed())
            .response(200, Json(schema_of::<SignOnView>()), "The settings.")
            .problems(&[404]),
        operation("PUT", "/v1/sign-on", "setSignOn", "Set the single sign-on provider and rules")
            .served(Permission::Admin, QueueAccess::Refused, |api, request| setup::set(api, request).boxed())
            .details("Once sign-on is set up, every request requires a token. New rules also apply to existing logins.")
            .request_body(schema_of::<Settings>())
            .response(200, Json(schema_of::<SignOnView>()), "The settings.")
            .problems(&[409]),
        operation("DELETE", "/v1/sign-on", "removeSignOn", "Disable single sign-on")
            .served(Permission::Admin, QueueAccess::Refused, |api, _| setup::remove(api).boxed())
            .no_content("All logins were revoked. Requests still require a token.")
            .problems(&[404]),
        operation("GET", "/v1/logins", "listLogins", "List active logins")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| logins::list(api, &request.caller).boxed())
            .response(200, Json(schema_of::<LoginPage>()), "The logins, without their secrets."),
        operation("DELETE", "/v1/logins/{name}", "revokeLogins", "Revoke all of a person's logins")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| {
                logins::revoke(api, &request.caller, &request.object).boxed()
            })
            .no_content("The logins were revoked."),
    ]
}

/// A step of a login. The step that succeeds adds itself to the audit trail, under the person's name.
fn step(heading: Heading, handler: Handler) -> Operation {
    heading.served(Permission::None, QueueAccess::NoJobs, handler).not_audited().problems(&[400, 401, 404, 429, 503])
}

fn of_strangers() -> Vec<Operation> {
    let start = operation("POST", "/v1/login:start", "startLogin", "Start a browser login");
    let finish = operation("POST", "/v1/login", "logIn", "Complete a browser login with the provider's code");
    let start_device = operation("POST", "/v1/login/device:start", "startDeviceLogin", "Start a terminal login");
    let poll_device =
        operation("POST", "/v1/login/device", "logInDevice", "Complete a terminal login with a device code");

    vec![
        operation("GET", "/v1/login", "showLoginOffer", "Show whether people can sign in")
            .served(Permission::None, QueueAccess::NoJobs, |api, _| flows::offer(api).boxed())
            .response(200, Json(schema_of::<LoginOffer>()), "Whether single sign-on is enabled.")
            .problems(&[400, 503]),
        step(start, |api, request| flows::start(api, request).boxed())
            .idempotent()
            .request_body(schema_of::<LoginStart>())
            .response(200, Json(schema_of::<StartedLogin>()), "The sign-in URL."),
        step(finish, |api, request| flows::finish(api, request).boxed())
            .request_body(schema_of::<LoginFinish>())
            .response(201, Json(schema_of::<LoginView>()), "The new login, including its token."),
        step(start_device, |api, request| flows::start_device(api, request).boxed()).idempotent().response(
            200,
            Json(schema_of::<DeviceLogin>()),
            "The sign-in URL.",
        ),
        step(poll_device, |api, request| flows::poll_device(api, request).boxed())
            .request_body(schema_of::<DevicePoll>())
            .response(201, Json(schema_of::<LoginView>()), "The new login, including its token.")
            .response(202, Json(schema_of::<PendingLogin>()), "The person hasn't signed in yet. Keep polling."),
    ]
}

fn of_callers() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/me", "showMe", "Show the caller's identity and permissions")
            .served(Permission::AnyRole, QueueAccess::NoJobs, |api, request| ready(logins::me(api, request)).boxed())
            .response(200, Json(schema_of::<Me>()), "The caller."),
        operation("DELETE", "/v1/login", "logOut", "Sign out")
            .served(Permission::AnyRole, QueueAccess::NoJobs, |api, request| logins::log_out(api, request).boxed())
            .no_content("The token is no longer valid.")
            .problems(&[409]),
    ]
}
