//! Splits the input of a connection into the words of requests: arrays of RESP, or inline commands as a person types them.

use bytes::Bytes;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

pub(crate) const REQUEST_BYTES_MAX: usize = 2 << 20;
const WORDS_MAX: usize = 16 << 10;

/// The longest line, such as an inline command. Redis has the same limit.
const LINE_BYTES_MAX: usize = 64 << 10;

const MALFORMED: &str = "expected an array of bulk strings";

fn too_large() -> String {
    format!("a request has at most {WORDS_MAX} words and {REQUEST_BYTES_MAX} bytes")
}

/// Returns the words of the next request, or none at the end of the input. An error says what is wrong with the input.
pub(crate) async fn read_request(input: &mut (impl AsyncBufRead + Unpin)) -> Result<Vec<Bytes>, String> {
    while let Some(line) = read_line(input).await? {
        let words = match line.strip_prefix(b"*") {
            Some(count) => read_array(input, length(count)?).await?,
            None => split_inline(&line).ok_or("unbalanced quotes in request")?,
        };
        // A web page can make a browser send commands in the body of an HTTP request.
        if words
            .first()
            .is_some_and(|name| name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:"))
        {
            return Err("this port does not speak HTTP".to_owned());
        }
        if !words.is_empty() {
            return Ok(words);
        }
    }
    Ok(Vec::new())
}

/// Returns the next line without its end, or `None` if the input ends before that.
async fn read_line(input: &mut (impl AsyncBufRead + Unpin)) -> Result<Option<Vec<u8>>, String> {
    let mut line = Vec::new();
    let read = input.take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line).await;
    let length = read.map_err(|error| error.to_string())?;
    if line.pop_if(|last| *last == b'\n').is_some() {
        line.pop_if(|last| *last == b'\r');
        Ok(Some(line))
    } else if length == LINE_BYTES_MAX {
        Err(format!("an inline request has at most {LINE_BYTES_MAX} bytes"))
    } else {
        Ok(None)
    }
}

fn length(digits: &[u8]) -> Result<usize, &'static str> {
    str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).ok_or(MALFORMED)
}

async fn read_array(input: &mut (impl AsyncBufRead + Unpin), count: usize) -> Result<Vec<Bytes>, String> {
    if count > WORDS_MAX {
        return Err(too_large());
    }
    let mut words = Vec::new();
    let mut bytes = 0;
    for _ in 0..count {
        let line = read_line(input).await?.ok_or(MALFORMED)?;
        let size = length(line.strip_prefix(b"$").ok_or(MALFORMED)?)?;
        if size > REQUEST_BYTES_MAX {
            return Err(format!("invalid length: {}", too_large()));
        }
        bytes += size;
        if bytes > REQUEST_BYTES_MAX {
            return Err(too_large());
        }
        let mut word = vec![0; size + 2];
        if input.read_exact(&mut word).await.is_err() || !word.ends_with(b"\r\n") {
            return Err(MALFORMED.to_owned());
        }
        word.truncate(size);
        words.push(word.into());
    }
    Ok(words)
}

/// Splits a line at its spaces, with the quotes and escapes of `redis-cli`. Returns `None` if a quote is not closed.
fn split_inline(line: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let mut word = Vec::new();
        while let Some((first, after)) = rest.split_first().filter(|(first, _)| !first.is_ascii_whitespace())
        {
            rest = after;
            if matches!(first, b'"' | b'\'') {
                rest = read_quoted(rest, *first, &mut word)?;
                rest.first().is_none_or(u8::is_ascii_whitespace).then_some(())?;
            } else {
                word.push(*first);
            }
        }
        words.push(word.into());
        rest = rest.trim_ascii_start();
    }
    Some(words)
}

/// Adds the text up to the closing `quote` to `word`, and returns what follows.
fn read_quoted<'a>(mut text: &'a [u8], quote: u8, word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    loop {
        let (byte, rest) = match (quote, text) {
            (_, []) => return None,
            (_, [first, rest @ ..]) if *first == quote => return Some(rest),
            (b'"', [b'\\', b'x', high, low, rest @ ..]) if digit(high).and_then(|_| digit(low)).is_some() => {
                ((digit(high)? * 16 + digit(low)?) as u8, rest)
            }
            (b'"', [b'\\', letter, rest @ ..]) => (unescape(*letter), rest),
            (_, [b'\\', b'\'', rest @ ..]) => (b'\'', rest),
            (_, [first, rest @ ..]) => (*first, rest),
        };
        word.push(byte);
        text = rest;
    }
}

const fn unescape(letter: u8) -> u8 {
    match letter {
        b'a' => 7,
        b'b' => 8,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        other => other,
    }
}
