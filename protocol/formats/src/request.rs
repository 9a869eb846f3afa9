//! The payload of an `http` job.

use crate::description::types::{choice, either, flag, json, map, or_secret, text, verbatim};
use crate::job_payload::{fields_of, string, string_map};
use crate::record;
use crate::written::syntax::custom;
use crate::written::{Input, Invalid, Parsed, Templated};
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Method};
use relais_protocol::json_text::{self, Json};
use serde_json::value::RawValue;
use url::Url;

/// The content type of a form.
pub const FORM: &str = "application/x-www-form-urlencoded";

const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

record! {
    /// A request, as it is written.
    pub struct RequestFields {
        /// The HTTP method.
        method: Templated<Method> = custom(choice(&METHODS).with("default", "GET"), method).or(Method::GET),
        /// An http or https URL.
        url: Templated<Url> = custom(or_secret(text()), url).required(),
        /// The request headers.
        headers: Templated<Vec<(HeaderName, HeaderValue)>> =
            custom(map(or_secret(verbatim())), |headers| string_map(headers, header)).or(Vec::new()),
        /// The request body. A string is sent unchanged. Any other value is sent as JSON, or as a form if `Content-Type` says so.
        body: Templated<Body> = custom(json(), |body| {
            Ok(body.as_str().map_or_else(|| Body::Json(body.as_written()), |text| Body::Text(text.into_owned())))
        }),
        /// Stores the response body as the result. Use `json` or `text` to set the format, or `true` to detect it automatically.
        result: Templated<Option<ResultForm>> = custom(either(vec![choice(&["json", "text"]), flag()]), result_form).or(None),
    }
}

impl RequestFields {
    /// Returns the header `Content-Type`.
    #[must_use]
    pub fn content_type(&self) -> Option<Input> {
        self.headers.members().find(|header| header.name().eq_ignore_ascii_case("content-type"))
    }

    fn is_form(&self) -> bool {
        self.content_type().is_some_and(|header| header.as_written().to_lowercase().contains(FORM))
    }
}

/// The payload of an `http` job.
#[derive(Debug, Clone)]
pub struct HttpPayload {
    /// The method; `GET` by default.
    pub method: Method,
    /// The URL, with the scheme `http` or `https`.
    pub url: Url,
    /// The headers, in order.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// The body. A JSON text is sent without quotes, any other JSON value as JSON.
    pub body: Option<Body>,
    /// How the answer becomes the result of the job, if it does.
    pub result: Option<ResultForm>,
}

/// How the body of an answer is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResultForm {
    /// It must be JSON.
    Json,
    /// As one string.
    Text,
    /// As JSON if it is meant as such, and otherwise as a string.
    Detected,
}

/// The body of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// Sent without a default content type.
    Text(String),
    /// Sent with `Content-Type: application/json`, unless the headers set another type.
    Json(String),
}

impl HttpPayload {
    /// Parses and validates the JSON text of a payload. A JSON body is sent as it is written: a parsed number could lose
    /// digits.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse_text(text: &str) -> Parsed<Self> {
        let Some(written) = json_text::fields_of(text) else { return Self::parse(Json::default()) };
        let body = written.iter().rfind(|(name, _)| name == "body").map(|(_, json)| *json);
        let json_body = body.filter(|json| *json != "null" && !json.starts_with('"'));

        let others = written.iter().filter(|(name, _)| name != "body" || json_body.is_none());
        let payload = Self::parse(Json::map(others.map(|(name, json)| (name, Json::parse(json).unwrap_or_default()))))?;
        let Some(json) = json_body else { return Ok(payload) };

        let is_form = |value: &HeaderValue| value.to_str().is_ok_and(|value| value.to_lowercase().contains(FORM));
        let has_form = payload.headers.iter().any(|(name, value)| name == CONTENT_TYPE && is_form(value));
        let body = if has_form { Body::Text(form_of(json)?) } else { Body::Json(json.to_owned()) };
        Ok(Self { body: Some(body), ..payload })
    }

    /// Parses and validates a payload.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse(payload: Json) -> Parsed<Self> {
        let fields: RequestFields = fields_of(payload)?;
        if fields.is_form() && fields.body.is_given() && !fields.body.json().is_string() {
            form_of(fields.body.json().text())?;
        }
        let method = fields.method.get()?;
        let url = fields
            .url
            .optional()?
            .ok_or_else(|| fields.url.invalid("is required, and must be an http or https URL"))?;
        Ok(Self {
            method,
            url,
            headers: fields.headers.get()?,
            body: fields.body.optional()?,
            result: fields.result.get()?,
        })
    }
}

/// Encodes the JSON text of a map as a form. A list repeats its name, and null leaves it out. Numbers keep their digits.
fn form_of(json: &str) -> Parsed<String> {
    let nested = || {
        let why = "must be a map of strings, numbers or lists of those, because `Content-Type` says that it is a form; write \
            nested fields with their full names, like `customer[name]`";
        Invalid::new("/payload/body", why)
    };

    let mut form = url::form_urlencoded::Serializer::new(String::new());
    for (name, json) in json_text::fields_of(json).ok_or_else(nested)? {
        let items: Option<Vec<&RawValue>> = serde_json::from_str(json).ok();
        let values = items.map_or_else(|| vec![json], |items| items.into_iter().map(RawValue::get).collect());
        for value in values.into_iter().filter(|value| *value != "null") {
            if value.starts_with(['{', '[']) {
                return Err(nested());
            }
            form.append_pair(&name, &serde_json::from_str(value).unwrap_or_else(|_| value.to_owned()));
        }
    }
    Ok(form.finish())
}

fn method(input: &Input) -> Parsed<Method> {
    let method = Method::from_bytes(string(input)?.as_bytes()).ok().filter(|method| METHODS.contains(&method.as_str()));
    method.ok_or_else(|| input.invalid(format!("must be one of {}", METHODS.join(", "))))
}

fn url(input: &Input) -> Parsed<Url> {
    match parse_url(&string(input)?) {
        Ok(url) if matches!(url.scheme(), "http" | "https") && url.has_host() => Ok(url),
        Ok(_) => Err(input.invalid("must be an http or https URL")),
        Err(error) => Err(input.invalid(format!("must be an http or https URL: {error}"))),
    }
}

fn header(entry: &Input, value: String) -> Parsed<(HeaderName, HeaderValue)> {
    let name = HeaderName::from_bytes(entry.name().as_bytes())
        .map_err(|_| entry.invalid("is not a valid HTTP header name"))?;
    // Text that isn't ASCII is sent as UTF-8.
    let value = HeaderValue::try_from(value.into_bytes());
    Ok((name, value.map_err(|_| entry.invalid("contains a character that is not allowed in an HTTP header"))?))
}

fn result_form(input: &Input) -> Parsed<Option<ResultForm>> {
    match (input.json().as_bool(), input.as_str().as_deref()) {
        (Some(is_wanted), _) => Ok(is_wanted.then_some(ResultForm::Detected)),
        (_, Some("json")) => Ok(Some(ResultForm::Json)),
        (_, Some("text")) => Ok(Some(ResultForm::Text)),
        _ => Err(input.invalid("must be `json`, `text`, true or false")),
    }
}

/// Parses the URL of a request.
///
/// # Errors
/// Says why it is no URL.
pub fn parse_url(text: &str) -> Result<Url, String> {
    // No name server knows a longer part, and the time to convert one to or from Punycode is the square of its length.
    const PART_CHARS_MAX: usize = 63;
    let rest = text.split_once(':').unwrap_or_default().1.trim_start_matches(['/', '\\', '\t', '\n', '\r']);
    let authority = rest.split(['/', '\\', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default().trim_end();
    if host.split(['.', ':', '\u{3002}']).any(|part| part.chars().count() > PART_CHARS_MAX) {
        return Err(format!("part of its host name is longer than {PART_CHARS_MAX} characters"));
    }
    Url::parse(text).map_err(|error| error.to_string())
}
