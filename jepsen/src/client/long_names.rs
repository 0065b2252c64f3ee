//! Names of model clients' streams that are as long as they may be, with characters that a URL must escape. A history has the short form.

/// The most bytes of a name in the bucket `_default`, on the routes of snapshots.
const IN_BUCKET_BYTES_MAX: usize = 114;

/// The most bytes of a path.
const PATH_BYTES_MAX: usize = 1024;

const CHARACTERS: &str = "ß €+%41?#&😀\\\"Z";

/// The name that a stream has on the server. Its last digit decides.
pub(crate) fn on_the_server(stream: &str) -> String {
    let bytes = match stream.as_bytes().last() {
        Some(b'4') => IN_BUCKET_BYTES_MAX,
        Some(b'5') => PATH_BYTES_MAX,
        _ => return stream.to_owned(),
    };
    let mut name = stream.to_owned();
    let mut characters = CHARACTERS.chars().cycle();
    while name.len() < bytes {
        name.extend(characters.next().filter(|next| name.len() + next.len_utf8() <= bytes));
    }
    name
}

/// Whether the routes of snapshots take its name.
pub(crate) fn may_have_snapshots(stream: &str) -> bool {
    on_the_server(stream).len() <= IN_BUCKET_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_names_are_as_long_as_they_may_be() {
        for (stream, bytes) in [("own-1-0", 7), ("own-1-4", 114), ("own-12-4", 114), ("own-1-5", 1024)] {
            let name = on_the_server(stream);
            assert!(name.starts_with(stream));
            assert_eq!((name.len(), may_have_snapshots(stream)), (bytes, bytes < 1024));
        }
    }
}
