//! Relates the failure of an append to the input: the line, and the remedy that applies to it.

use serde::de::IgnoredAny;

use super::{encoding::without_bom, failure::Failure, input::Chunk};

pub(super) fn explain(failure: Failure, chunk: &Chunk) -> Failure {
    let is_invalid = failure.code() == "invalid_json";
    match (
        is_invalid.then(|| json_defect(&chunk.body, chunk.line)).flatten(),
        chunk.line,
    ) {
        (Some(defect), _) => failure.with_message(defect),
        (None, Some(line)) => failure.about(&format!("line {line}")),
        (None, None) => failure,
    }
}

/// Why `body` is not one JSON value. With `--lines`, `line` is its line number.
fn json_defect(body: &[u8], line: Option<u64>) -> Option<String> {
    let body = without_bom(body);
    let in_input = |line_in_body: usize| line.unwrap_or(line_in_body as u64);
    let text = match std::str::from_utf8(body) {
        Ok(text) => text,
        Err(error) => {
            let line = in_input(body[..error.valid_up_to()].split(|byte| *byte == b'\n').count());
            return Some(format!(
                "line {line} is not valid UTF-8: convert the input, for example with `iconv -f WINDOWS-1252 -t UTF-8`"
            ));
        }
    };
    if text.trim().is_empty() {
        return Some("standard input has only whitespace: nothing to append".to_owned());
    }
    let parse = |text: &str| serde_json::from_str::<IgnoredAny>(text);
    let error = parse(text).err()?;
    let reason = error.to_string();
    let begins_with_value = |separator| {
        let mut parts = text.split(separator).filter(|part: &&str| !part.trim().is_empty());
        parts.next().is_some_and(|first| parse(first).is_ok()) && parts.next().is_some()
    };
    let remedy = match line {
        // A string cannot continue on the next line.
        Some(1) if error.is_eof() && !reason.contains("string") => {
            "; if the input is one value on several lines, omit --lines"
        }
        None if begins_with_value('\n') => "; for one JSON value per line, use --lines",
        _ if begins_with_value('\r') => "; a line must end with LF or CRLF, but these end with CR",
        _ => "",
    };
    let reason = reason.split(" at line ").next().unwrap_or_default();
    let reason = reason.replace("EOF while parsing", "unexpected end in");
    Some(format!(
        "line {} is not valid JSON at column {}: {reason}{remedy}",
        in_input(error.line()),
        error.column()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_json_names_its_line_and_only_a_remedy_that_applies() {
        let table: [(&[u8], Option<u64>, &str, &str); 10] = [
            (b"{", Some(2), "line 2 ", "unexpected end in an object"),
            (b"\"a", Some(1), "line 1 ", "unexpected end in a string"),
            (b"1\r2\r", Some(1), "line 1 ", "these end with CR"),
            (
                b"{bad",
                Some(7),
                "line 7 is not valid JSON at column 2",
                "key must be a string",
            ),
            (b"{", Some(1), "line 1 ", "omit --lines"),
            (b"1\r\n2\r\n", None, "line 2 ", "use --lines"),
            (b"1 2\n", None, "line 1 ", "trailing characters"),
            (b"{\n\"a\":1,\n2}", None, "line 3 ", "key must be a string"),
            (b"[\n\"\xe9\"]", None, "line 2 is not valid UTF-8", "-t UTF-8`"),
            (b"\n", None, "standard input has only whitespace", "nothing to append"),
        ];
        for (body, line, start, end) in table {
            let defect = json_defect(body, line).expect(start);
            assert!(defect.starts_with(start) && defect.ends_with(end), "{defect}");
        }
        assert_eq!(json_defect(b"[1]", None), None);
    }
}
