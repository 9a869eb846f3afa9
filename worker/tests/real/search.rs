//! The search in the output of one node.

use relais_protocol::ids::JobId;
use relais_worker::output::{
    LINE_BYTES_MAX, Output, Pattern, Position, Search, SearchTarget, Source, Stream, StreamLimits,
};

fn pattern(text: &str) -> Pattern {
    Pattern { text: text.to_owned(), ..Pattern::default() }
}

#[tokio::test]
async fn a_search_goes_on_line_by_line_and_counts_what_was_cut() {
    let folder = tempfile::tempdir().unwrap();
    let limits = StreamLimits { segment_bytes: 100, head_segments: 2, tail_segments: 2 };
    let output = Output::with_limits(folder.path().join("o"), limits).unwrap();
    let capture = output.capture(JobId(1), 1);
    capture.write(Stream::Stdout, b"first h".to_vec()).await;
    capture.write(Stream::Stderr, b"\xff\nother hit\r\n".to_vec()).await;
    capture.write(Stream::Stdout, format!("it\n{}last hit", "filler\n".repeat(500)).into_bytes()).await;

    let mut found = Vec::new();
    let mut after = Position::default();
    let last = loop {
        let targets = vec![SearchTarget { job: JobId(1), attempt: 1, after }];
        let search = Search { pattern: pattern("hit$"), targets, limit: 1 };
        let searched = output.search(Source::Original, search).await.unwrap().remove(0).unwrap();
        found.extend(searched.lines.iter().map(|line| String::from_utf8(line.text.clone()).unwrap()));
        match searched.rest {
            Some(rest) => after = rest,
            None => break searched,
        }
    };
    assert_eq!(found, ["first hit", "last hit", "other hit"]);
    assert!(last.missing_bytes > 3_000, "{last:?}");
}

#[test]
fn a_long_line_is_searched_for_plain_text_or_else_counted() {
    let line = format!("{0}needle{0}", "€".repeat(LINE_BYTES_MAX / 3));
    let search = |text| pattern(text).compile().unwrap().search_text(line.clone().into_bytes(), 0);

    let shown = String::from_utf8(search("needle").lines.remove(0).text).unwrap();
    assert!(shown.starts_with("…€") && shown.contains("needle") && shown.len() < 1_010, "{shown}");
    assert_eq!(search("ne+dle").long_lines, 1);
}

#[test]
fn bad_patterns_are_refused_with_their_cause() {
    let long = "a".repeat(1_001);
    for (text, cause) in
        [("f(", "unclosed group"), ("(a{999}){999}", "too complex"), ("a\nb", "line break"), (&long, "1000 bytes")]
    {
        let error = pattern(text).compile().unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    assert!(Pattern { is_fixed: true, ..pattern("f(") }.compile().is_ok());
}
