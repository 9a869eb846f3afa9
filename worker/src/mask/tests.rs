//! Tests of masks.

use super::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;

fn mask(values: &[&str]) -> Mask {
    Mask::of(&values.iter().map(|value| Plaintext((*value).to_owned())).collect::<Vec<_>>()).unwrap()
}

/// Masks a text that arrives in pieces. Also returns what was still held back before the end.
fn in_pieces(mask: &Mask, text: &str, size: usize) -> (String, Vec<u8>) {
    let (mut pending, mut masked) = (Vec::new(), Vec::new());
    for piece in text.as_bytes().chunks(size) {
        pending.extend(piece);
        masked.extend(mask.stream(&mut pending, false));
    }
    let held = pending.clone();
    masked.extend(mask.stream(&mut pending, true));
    (String::from_utf8(masked).unwrap(), held)
}

#[test]
fn a_secret_is_masked_wherever_the_stream_is_cut() {
    let (mask, text) = (mask(&["abab", "ababcd\n", "x"]), "aabab x ababcd abababab aba");
    for size in 1..=text.len() {
        assert_eq!(in_pieces(&mask, text, size), ("a*** x *** ****** aba".into(), b"aba".into()), "pieces of {size}");
    }
}

/// Masks a text by trying every spelling at every place.
fn plainly(mask: &Mask, mut text: &str) -> String {
    let mut masked = String::new();
    while !text.is_empty() {
        let lens = mask.spellings.iter().map(|one| (common_len(one.as_bytes(), text.as_bytes()), one.len()));
        let secret = lens.filter(|(common, all)| *common >= HEAD_BYTES.min(*all)).map(|(common, _)| common).max();
        masked += secret.map_or(&text[..1], |_| MARK);
        text = &text[secret.unwrap_or(1)..];
    }
    masked
}

proptest! {
    #[test]
    fn pieces_give_the_same_as_the_whole_text_and_no_secret_remains(
        secrets in proptest::collection::vec("[gh]{4,6}|g{60,70}[gh]{0,40}", 1..4),
        parts in proptest::collection::vec(("[gh ]{0,9}", 0usize..4), 0..8),
        size in 1usize..90,
    ) {
        let mask = mask(&secrets.iter().map(String::as_str).collect::<Vec<_>>());
        let text: String = parts.iter().map(|(gap, at)| format!("{gap}{}", secrets[at % secrets.len()])).collect();
        let whole = mask.text(&text);
        prop_assert_eq!(&plainly(&mask, &text), &whole);
        prop_assert_eq!(&in_pieces(&mask, &text, size).0, &whole);
        prop_assert!(secrets.iter().all(|secret| !whole.contains(secret)), "{}", whole);
    }
}

#[test]
fn common_spellings_are_masked() {
    for (secret, printed) in [
        ("pa\"ss word/42é", r#"pa\"ss word/42é"#),
        ("pa\"ss word/42é", r#"pa\"ss word/42\u00e9"#),
        ("pa\"ss word/42é", r#"pa\"ss word\/42\u00e9"#),
        ("pa\"ss word/42é", "pa%22ss%20word%2F42%C3%A9"),
        ("pa\"ss word/42é", "pa%22ss%20word/42%C3%A9"),
        ("pa\"ss word/42é", "pa%22ss+word%2F42%C3%A9"),
        ("pa\"ss word/42é", r#"pa"ss word/42\303\251"#),
        ("it's (so) <b>", "it's%20(so)%20%3Cb%3E"),
        ("it's (so) <b>", r"it'\''s (so) <b>"),
        ("it's (so) <b>", r"it's (so) \u003cb\u003e"),
        ("it's (so) <b>", "it&#x27;s (so) &lt;b&gt;"),
        ("it's (so) <b>", "it&#39;s (so) &lt;b&gt;"),
        ("it's (so) <b>", "it%27s+(so)+%3cb%3e"),
        ("it's (so) <b>", r"it\'s\ \(so\)\ \<b\>"),
        ("Up/Down:É", "Up%2fDown%3a%c3%89"),
        ("a#b,c=~d!", r"a#b\,c=\~d\!"),
        ("5$ \"net\"", r#"5\$ \"net\""#),
        ("5$ \"net\"", r#"5$ ""net"""#),
        ("5$ \"net\"", r#"5$ \\\"net\\\""#),
        ("Zm9v+w==", r"Zm9v\u002Bw=="),
        ("Zm9v+w==", r"Zm9v+w\u003d\u003d"),
        ("12345678", "3132333435363738"),
        ("12345678", "MTIzNDU2Nzg="),
        ("12345678", "MTIzNDU2NzgK"),
        ("postgresql://etl:p%40ssw0rd@db/app", "p@ssw0rd"),
        ("Server=db;User Id=etl;Password=hunter22;", "hunter22"),
        (r#"{"user": "etl", "db": {"password": "hunter22"}}"#, "hunter22"),
        ("https://chat.example.org/hooks/T0/Xk29vLq7?wait=true", "https://chat.example.org/hooks/T0/Xk29vLq7"),
    ] {
        assert_eq!(mask(&[secret]).text(&format!("etl: {printed}.")), "etl: ***.", "{secret} as {printed}");
    }
    for user in ["a:", "ab:", "abc:"] {
        let basic = STANDARD.encode(format!("{user}pa\"ss word/42é\n"));
        assert!(mask(&["pa\"ss word/42é"]).text(&basic).contains(MARK), "{user}");
    }
}

#[test]
fn a_long_secret_is_masked_whole_in_lines_and_where_it_breaks_off() {
    let lines: Vec<String> =
        (0..900_u64).map(|n| STANDARD.encode(n.wrapping_mul(77_777_777).to_le_bytes().repeat(6))).collect();
    let secret = lines.join("\n");
    let mask = mask(&[&secret]);
    assert_eq!(in_pieces(&mask, &format!("<{secret}>"), 4_096).0, "<***>");
    assert_eq!(mask.text(&format!("{} and <{}>", lines[500], &secret[..1_000])), "*** and <***>");
    assert_eq!(mask.cut_text(&format!("at {}", &lines[7][..20])), "at ***");
}

#[test]
fn json_keeps_its_shape() {
    let mask = mask(&["4711", "postgres", r#"{"a": [1, 2]}"#]);
    assert_eq!(
        mask.json(r#"{"rows": 1047112, "pin": 4711, "at": "p\u006fstgres/2", "n": 1.10, "all": {"a": [1, 2]}}"#),
        r#"{"rows": 1047112, "pin": "***", "at": "***/2", "n": 1.10, "all": "***"}"#
    );
    assert_eq!(mask.json("no JSON: 4711"), "no JSON: ***");
}

#[tokio::test]
async fn a_mask_is_built_once_for_equal_values() {
    let masks = Masks::default();
    let of = async |value: &str| masks.of(&[Plaintext(value.to_owned())]).await.unwrap().spellings;
    let (first, other, again) = (of("first").await, of("other").await, of("first").await);
    assert!(Arc::ptr_eq(&first, &again) && !Arc::ptr_eq(&first, &other));
}

#[test]
fn the_traces_of_a_secret_are_no_more_than_the_files_have() {
    let secret = r#"{"password": "p@ss word", "token": "Xk29vLq7"}"#;
    let traces_in = |file: &str| -> Vec<String> {
        let files = [b"other".to_vec(), file.as_bytes().to_vec()];
        traces::of(&Plaintext(secret.to_owned()), &files).into_iter().map(|trace| trace.0).collect()
    };

    assert!(traces_in("no password").is_empty());
    assert_eq!(traces_in("url=db?p=p%40ss+word"), ["p%40ss+word", "p@ss word"]);
    assert_eq!(traces_in(&STANDARD.encode(secret)), [secret]);
}
