//! The index page of a folder on a web server, as nginx, Apache and Caddy make it: HTML with a link for each entry.

use super::web::header;
use html5gum::{Token, Tokenizer};
use percent_encoding::percent_decode_str;
use reqwest::{Response, Url};
use std::collections::BTreeSet;

/// Returns whether the answer to a request for `asked` is an index page. A page that a redirect has put in its place,
/// such as a login form, is none.
pub(super) fn is_page(asked: &str, response: &Response) -> bool {
    let last_part = |url: &Url| url.path().trim_end_matches('/').rsplit('/').next().map(decoded);
    let url = response.url();
    header(response.headers(), "content-type").to_ascii_lowercase().starts_with("text/html")
        && url.path().ends_with('/')
        && url.query().is_none()
        && Url::parse(asked).is_ok_and(|asked| last_part(&asked) == last_part(url))
}

/// Returns the names of the files and folders that the page at `url` links to, if they lie directly in its folder. The
/// name of a folder ends with a slash.
pub(super) fn names(url: &Url, page: &[u8]) -> BTreeSet<String> {
    let folder = decoded(url.path());
    let name = |token| {
        let Token::StartTag(tag) = token else { return None };
        let href = tag.attributes.get(b"href".as_slice()).filter(|_| *tag.name == b"a")?;
        let link = url.join(&String::from_utf8_lossy(href)).ok()?;
        let name = decoded(link.path()).strip_prefix(&folder)?.to_owned();
        let is_entry = !name.is_empty() && !name.strip_suffix('/').unwrap_or(&name).contains('/');
        (is_entry && link.origin() == url.origin() && link.query().is_none()).then_some(name)
    };
    let mut names: BTreeSet<String> = Tokenizer::new(page).flatten().filter_map(name).collect();
    // Some pages link to a folder with and without the slash.
    let folders: Vec<String> = names.iter().filter_map(|name| Some(name.strip_suffix('/')?.to_owned())).collect();
    for folder in &folders {
        names.remove(folder);
    }
    names
}

fn decoded(path: &str) -> String {
    percent_decode_str(path).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names_in(page: &str) -> Vec<String> {
        names(&Url::parse("http://example.org/a%20b/").unwrap(), page.as_bytes()).into_iter().collect()
    }

    #[test]
    fn links_are_read_in_all_their_spellings() {
        let page = r#"<A HREF="/a b/one">1</A> <a href='./two%20%C3%A9#top'>2</a> <a href=sub/></a> <a href=sub></a>
            <a class="x" href="http://example.org/a%20b/R&amp;D">3</a> <a href="one"><img src="icon"></a>"#;
        assert_eq!(names_in(page), ["R&D", "one", "sub/", "two é"]);
    }

    #[test]
    fn links_that_leave_the_folder_or_sort_the_page_are_left_out() {
        let links = ["../", "./", "/", "?C=N", "x?zip", "/a%20bc/x", "//example.com/a%20b/x", "%2E%2E%2Fx", "mailto:x"];
        let page: String = links.iter().map(|link| format!("<a href=\"{link}\">x</a>")).collect();
        assert_eq!(names_in(&(page + "<link href=style.css><!-- <a href=old> -->")), [""; 0]);
    }
}
