//! Tells the code of a shell script from its data. It covers the usual syntax, so nothing may rely on it to enable a check.

/// What encloses a place in a script.
#[derive(Clone, Copy, PartialEq)]
enum Within {
    DoubleQuotes,
    Parentheses,
    Backticks,
}

/// Returns a script without its comments, quoted texts, arithmetic and here-documents. Commands within double quotes stay.
pub(crate) fn code_of(script: &str) -> String {
    let mut code = String::new();
    let mut open = Vec::new();
    let mut document_ends = Vec::new();

    let mut rest = script;
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        let within = open.last().copied();
        match (c, within) {
            ('\\', _) => rest = rest.strip_prefix(|_: char| true).unwrap_or_default(),
            ('$', _) if rest.starts_with("((") => rest = split(rest, "))").1,
            ('$', _) if rest.starts_with('{') => {
                let (expansion, after) = split(rest, "}");
                code += &format!("${}}}", expansion.replace('|', ""));
                rest = after;
                continue;
            }
            ('$', _) if rest.starts_with('(') => {
                open.push(Within::Parentheses);
                rest = &rest[1..];
            }
            ('`', Some(Within::Backticks)) | ('"', Some(Within::DoubleQuotes)) | (')', Some(Within::Parentheses)) => {
                open.pop();
            }
            ('`', _) => open.push(Within::Backticks),
            (_, Some(Within::DoubleQuotes)) => continue,
            ('"', _) => open.push(Within::DoubleQuotes),
            ('(', _) => open.push(Within::Parentheses),
            ('\'', _) => rest = split(rest, "'").1,
            ('#', _) if code.is_empty() || code.ends_with([' ', '\t', '\n', ';']) => {
                rest = rest.trim_start_matches(|c| c != '\n');
            }
            ('<', _) if !code.ends_with('<') => document_ends.extend(end_of_document(rest)),
            ('\n', _) => rest = document_ends.drain(..).fold(rest, after_document),
            _ => {}
        }
        code.push(c);
    }
    code
}

/// Returns whether the [code](code_of) of a script has a pipe.
pub(crate) fn has_pipe(code: &str) -> bool {
    let spaced =
        code.replace("||", " ").replace(">|", " ").replace(";;", " ;; ").replace(')', " ) ").replace("esac", "esac ");

    // In the patterns of a `case`, a bar means "or".
    let mut is_in_pattern = false;
    let mut last_two = ["", ""];
    for word in spaced.split_whitespace() {
        match word {
            "in" if last_two[0] == "case" => is_in_pattern = true,
            ";;" => is_in_pattern = true,
            ")" | "esac" => is_in_pattern = false,
            _ if word.contains('|') && !is_in_pattern => return true,
            _ => {}
        }
        last_two = [last_two[1], word];
    }
    false
}

/// Returns whether a line of code tests a pipe whose last command stops reading early. With `pipefail`, the writer's SIGPIPE
/// would make that test false although it matched.
pub(crate) fn tests_early_exit(line: &str) -> bool {
    let is_condition = line.split([' ', '\t', ';']).any(|word| ["if", "elif", "while", "until", "!"].contains(&word));
    let is_chained = line.contains("&&") || line.contains("||");

    line.replace("||", ";").split('|').skip(1).any(|command| {
        let mut words = command.split([';', '&']).next().unwrap_or_default().split_whitespace();
        let stops_early = |word: &str| {
            let is_short = word.starts_with('-') && !word.starts_with("--") && word.contains(['q', 'm']);
            is_short || ["--quiet", "--silent", "--max-count"].iter().any(|long| word.starts_with(long))
        };
        match words.next() {
            Some("grep" | "egrep" | "fgrep") => (is_condition || is_chained) && words.any(stops_early),
            Some("head") => is_condition && !line.contains('$'),
            _ => false,
        }
    })
}

/// Returns the texts before and after `end`.
fn split<'a>(text: &'a str, end: &str) -> (&'a str, &'a str) {
    text.split_once(end).unwrap_or((text, ""))
}

/// If the text after a `<` announces a here-document, returns the word that ends the document.
fn end_of_document(text: &str) -> Option<&str> {
    let from_word = text.strip_prefix('<')?.trim_start_matches(['-', ' ', '\'', '"', '\\']);
    from_word.split(|c: char| c.is_whitespace() || "'\"<>|&;)".contains(c)).next().filter(|word| !word.is_empty())
}

fn after_document<'a>(mut text: &'a str, end: &str) -> &'a str {
    loop {
        let (line, rest) = split(text, "\n");
        if line.trim() == end || rest.is_empty() {
            return rest;
        }
        text = rest;
    }
}
