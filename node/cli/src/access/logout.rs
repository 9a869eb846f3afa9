//! `relais logout`: ends a login, and removes its token from the context.

use crate::shared::args::bearer_token;
use crate::shared::contexts::Contexts;
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use relais_client::{Client, Error, Request};
use std::time::Duration;

/// Long enough for a failover.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// Log out, and remove the token from the context
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  relais logout\n  relais logout --context prod")]
pub(crate) struct Logout {
    /// The name of the context [default: the current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl Logout {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = Printer::new(Format::Table);
        let mut contexts = Contexts::load()?;
        let name = contexts.name_or_in_use(self.context)?;
        let mut context = contexts.find(&name)?;
        let Some(token) = context.token.take() else {
            printer.line(&format!("the context `{name}` has no token"))?;
            return Ok(0);
        };

        // If the cluster does not answer, the token stays in the context, so that another try can end it.
        let token = bearer_token(&token, "the context")?;
        let client = Client::new(context.addresses()?, Some(token), &context.trust()?, RETRY_FOR)?;
        let outcome = match client.send(&Request::delete("/v1/login")).await {
            Ok(_) => "the session is no longer valid",
            Err(Error::Refused(problem)) if problem.status == 401 => "its token was no longer valid",
            Err(Error::Refused(problem)) if [404, 409].contains(&problem.status) => {
                "the context's API token stays valid until you run `relais token revoke`"
            }
            Err(error) => return Err(error.into()),
        };

        contexts.contexts.insert(name.clone(), context);
        contexts.save()?;
        printer.line(&format!("logged out of `{name}`; {outcome}"))?;
        Ok(0)
    }
}
