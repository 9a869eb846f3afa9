//! Finds the line and the column of a value in a YAML file.

use saphyr_parser::{Event, Parser};

/// A list or a map that is being read.
struct Open {
    pointer: String,
    /// The number of values in it so far. The keys of a map count, too.
    count: usize,
    /// The last key; `None` in a list.
    key: Option<String>,
}

/// Returns where the value at a JSON pointer stands in a document of a file, or else the nearest value around it. The value of
/// a map counts from its key. Empty documents are not counted.
pub(super) fn find(text: &str, document: usize, wanted: &str) -> (usize, usize) {
    let (mut open, mut documents, mut best) = (Vec::<Open>::new(), 0, (0, (1, 1)));
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let scalar = match &event {
            Event::SequenceEnd | Event::MappingEnd => {
                open.pop();
                continue;
            }
            Event::Scalar(text, ..) if open.is_empty() && text.is_empty() => continue,
            Event::Scalar(text, ..) => text.replace('~', "~0").replace('/', "~1"),
            Event::SequenceStart(..) | Event::MappingStart(..) | Event::Alias(_) => String::new(),
            _ => continue,
        };
        documents += usize::from(open.is_empty());
        let pointer = open.last_mut().map_or_else(String::new, |around| {
            around.count += 1;
            match &mut around.key {
                Some(key) if around.count % 2 == 1 => format!("{}/{}", around.pointer, {
                    *key = scalar;
                    key
                }),
                Some(key) => format!("{}/{key}", around.pointer),
                None => format!("{}/{}", around.pointer, around.count - 1),
            }
        });
        let is_around = wanted.strip_prefix(&pointer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        if documents == document + 1 && is_around && pointer.len() + 1 > best.0 {
            best = (pointer.len() + 1, (span.start.line(), span.start.col() + 1));
        }
        if matches!(event, Event::SequenceStart(..) | Event::MappingStart(..)) {
            open.push(Open { pointer, count: 0, key: matches!(event, Event::MappingStart(..)).then(String::new) });
        }
    }
    best.1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pointer_leads_to_its_key_or_item_or_to_the_value_around_it() {
        let text =
            "---\n---\nqueue: a\n---\nsteps:\n  one: &same {run: x}\n  two:\n    needs: [one, oen]\n  a/b: *same\n";
        let found = ["/steps/two", "/steps/two/needs/1", "/steps/one/run", "/steps/a~1b/run", "/steps/tw"]
            .map(|pointer| find(text, 1, pointer));
        assert_eq!(found, [(7, 3), (8, 18), (6, 15), (9, 3), (5, 1)]);
        assert_eq!(find(text, 0, "/weight"), (3, 1));
    }
}
