//! Follows the redirects of an `http` job.
//!
//! Each request after a redirect has the method and the body of the first one. Where HTTP demands a GET without a body
//! instead, the redirect is not followed: the job would succeed although its request was never processed. Headers that
//! may contain credentials are not sent to another host.

use crate::http_client::url_text;
use reqwest::header::{HeaderName, LOCATION};
use reqwest::{Client, Method, Request, Response, StatusCode, Url};

/// The number of redirects that are followed.
const REDIRECTS_MAX: usize = 10;
/// The headers that another host gets, too. It also gets those that begin with [`OWN_HEADERS`].
const HARMLESS_HEADERS: [&str; 12] = [
    "accept",
    "accept-charset",
    "accept-encoding",
    "accept-language",
    "content-encoding",
    "content-language",
    "content-type",
    "idempotency-key",
    "range",
    "traceparent",
    "tracestate",
    "user-agent",
];
/// How the names of Relais' own headers begin.
const OWN_HEADERS: &str = "relais-";

/// The last answer to a request.
pub(super) struct Answer {
    pub(super) response: Response,
    /// Where the last redirect led, if there was any.
    pub(super) redirected_to: Option<Url>,
    /// If the response is a redirect that was not followed: where it leads, why it was not followed, and what to do.
    pub(super) refusal: Option<String>,
}

/// Sends a request, and follows redirects.
///
/// # Errors
/// If one of the requests gets no answer.
pub(super) async fn send(client: &Client, mut request: Request) -> Result<Answer, reqwest::Error> {
    let mut visited = vec![request.url().clone()];
    loop {
        let next = request.try_clone();
        let response = client.execute(request).await?;
        let (refusal, followed) = match (next, target(&response)) {
            (Some(next), Some(Ok(to))) => match refusal(response.status(), next.method(), &visited, &to) {
                None => (None, Some((next, to))),
                refusal => (refusal, None),
            },
            (_, Some(Err(invalid))) => (Some(invalid), None),
            (None, _) | (_, None) => (None, None),
        };
        let Some((mut next, to)) = followed else {
            let redirected_to = visited.pop().filter(|_| !visited.is_empty());
            return Ok(Answer { response, redirected_to, refusal });
        };
        if !may_have_credentials(next.url(), &to) {
            let secret: Vec<HeaderName> = next.headers().keys().filter(|name| !is_harmless(name)).cloned().collect();
            secret.iter().for_each(|name| drop(next.headers_mut().remove(name)));
        }
        *next.url_mut() = to.clone();
        visited.push(to);
        request = next;
    }
}

/// Returns where a response redirects to, or why that is unusable. Returns `None` if it is no redirect.
fn target(response: &Response) -> Option<Result<Url, String>> {
    use StatusCode as S;
    let redirects = [S::MOVED_PERMANENTLY, S::FOUND, S::SEE_OTHER, S::TEMPORARY_REDIRECT, S::PERMANENT_REDIRECT];
    let location = response.headers().get(LOCATION).filter(|_| redirects.contains(&response.status()))?;
    let location = String::from_utf8_lossy(location.as_bytes());
    match response.url().join(&location) {
        Ok(url) if matches!(url.scheme(), "http" | "https") && url.has_host() => Some(Ok(url)),
        _ => Some(Err(format!("it redirects to `{}`, which is not an HTTP URL", location.escape_debug()))),
    }
}

/// Returns why a redirect is not followed, and what to do. Returns `None` if it is followed.
fn refusal(status: StatusCode, method: &Method, visited: &[Url], to: &Url) -> Option<String> {
    let shown = url_text(to);
    let becomes_get = match status {
        StatusCode::SEE_OTHER => !matches!(*method, Method::GET | Method::HEAD),
        StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND => *method == Method::POST,
        _ => false,
    };
    if becomes_get {
        let next_step = match status {
            StatusCode::SEE_OTHER => "visit that address to see whether the server processed the request",
            _ => "if that address is correct, use it as `url`",
        };
        let why = format!("the redirect was not followed, because the {method} would become a GET without a body");
        return Some(format!("it redirects to {shown}; {why}; {next_step}"));
    }
    if visited.len() <= REDIRECTS_MAX {
        return None;
    }
    Some(match visited.iter().position(|url| url == to) {
        Some(start) => {
            let chain: Vec<String> = visited[start..].iter().chain([to]).map(url_text).collect();
            format!("it redirects in a loop: {}; fix the server or change `url`", chain.join(" → "))
        }
        None => {
            format!("it redirects to {shown}, but the limit of {REDIRECTS_MAX} redirects was reached; correct `url`")
        }
    })
}

/// Returns whether headers for `from` may also be sent to `to`: it is the same server, or the same one with encryption.
fn may_have_credentials(from: &Url, to: &Url) -> bool {
    let place = |url: &Url| (url.scheme().to_owned(), url.port_or_known_default());
    let is_encrypted_now = place(from) == ("http".to_owned(), Some(80)) && place(to) == ("https".to_owned(), Some(443));
    from.host() == to.host() && (place(from) == place(to) || is_encrypted_now)
}

fn is_harmless(name: &HeaderName) -> bool {
    HARMLESS_HEADERS.contains(&name.as_str()) || name.as_str().starts_with(OWN_HEADERS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Url {
        Url::parse(text).unwrap()
    }

    #[test]
    fn a_redirect_never_turns_a_request_into_another_one() {
        let is_followed = |status: u16, method: Method| {
            refusal(StatusCode::from_u16(status).unwrap(), &method, &[url("http://a/")], &url("http://a/b")).is_none()
        };
        for method in [Method::GET, Method::HEAD] {
            assert!([301, 302, 303, 307, 308].into_iter().all(|status| is_followed(status, method.clone())));
        }
        assert_eq!(
            [301, 302, 303, 307, 308].map(|status| is_followed(status, Method::POST)),
            [false, false, false, true, true]
        );
        assert_eq!(
            [301, 302, 303, 307, 308].map(|status| is_followed(status, Method::PUT)),
            [true, true, false, true, true]
        );
    }

    #[test]
    fn loops_are_named_and_long_chains_end() {
        let chain: Vec<Url> = (0..=REDIRECTS_MAX).map(|n| url(&format!("http://a/{n}"))).collect();
        let refused = |to: &str| refusal(StatusCode::FOUND, &Method::GET, &chain, &url(to)).unwrap();
        assert!(refused("http://a/9").contains("in a loop: http://a/9 → http://a/10 → http://a/9;"));
        assert!(refused("http://a/new?token=1").contains("redirects to http://a/new, but the limit of 10 redirects"));
    }

    #[test]
    fn only_the_same_server_gets_credentials() {
        let allowed = [("http://a/x", "http://a/y"), ("http://a/", "https://a/"), ("http://a:80/", "http://a/")];
        let refused = [("http://a/", "http://b/"), ("https://a/", "http://a/"), ("http://a/", "http://a:81/")];
        assert!(allowed.iter().all(|(from, to)| may_have_credentials(&url(from), &url(to))));
        assert!(!refused.iter().any(|(from, to)| may_have_credentials(&url(from), &url(to))));
    }
}
