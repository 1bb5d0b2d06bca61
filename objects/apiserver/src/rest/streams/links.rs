//! Rewrites the redirects and links of a proxied page so that they also go through the proxy.
//!
//! Invariants: a page is rewritten while it streams, in bounded memory. Bytes that are not part of
//! a link are unchanged.

use std::io::Write as _;
use std::mem::take;

use bytes::Bytes;
use flate2::write::MultiGzDecoder;
use futures::{StreamExt as _, stream};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, LOCATION};

use crate::rest::forward::ByteChunks;
use crate::rest::request_info::header;
use crate::rest::response::{self, HttpResponse};

/// The HTML attributes that hold a link, each with the elements that have it.
const LINKS: [(&str, &str); 15] = [
    ("action", "form"),
    ("background", "body"),
    ("cite", "blockquote del ins q"),
    ("classid", "object"),
    ("codebase", "applet object"),
    ("data", "object"),
    ("formaction", "button input"),
    ("href", "a area base link"),
    ("icon", "command"),
    ("longdesc", "frame iframe img"),
    ("manifest", "html"),
    ("poster", "video"),
    ("profile", "head"),
    ("src", "audio embed frame iframe img input script source video"),
    ("usemap", "img input object"),
];
/// The closing tags of the elements whose content is raw text.
const TEXT_ENDS: [&str; 4] = ["</script", "</style", "</textarea", "</title"];
/// The maximum number of bytes buffered for a name or for the start of a link.
const KEPT_BYTES_MAX: usize = 2048;
/// The maximum number of compressed bytes to decompress at a time. The data can grow a
/// thousandfold.
const COMPRESSED_BYTES_MAX: usize = 512;

/// The information needed to rewrite links to a backend so that they go through the proxy.
pub(super) struct LinkPrefix {
    /// The escaped request path, up to and including `proxy`.
    pub(super) prefix: String,
    /// The host names that the backend may use in links to itself.
    pub(super) hosts: [String; 2],
}

impl LinkPrefix {
    /// Rewrites a redirect or an HTML page. Any other response is returned unchanged.
    pub(super) fn apply(self, mut response: HttpResponse) -> HttpResponse {
        let headers = response.headers_mut();
        if let Some(location) = headers.get_mut(LOCATION) {
            if let Ok(new) = http::HeaderValue::try_from(self.rewrite(location.as_bytes())) {
                *location = new;
            }
            return response;
        }
        let media = header(headers, CONTENT_TYPE).split(';').next().unwrap_or_default();
        let is_readable = matches!(header(headers, CONTENT_ENCODING), "" | "gzip");
        if media.trim() != "text/html" || !is_readable || headers.contains_key(CONTENT_RANGE) {
            return response;
        }
        headers.remove(CONTENT_LENGTH);
        let is_compressed = headers.remove(CONTENT_ENCODING).is_some_and(|it| it == "gzip");
        let mut scanner = PageScanner::default();
        response::map_stream(response, move |chunks| {
            let chunks = if is_compressed { decompress(chunks) } else { chunks };
            let with_end = chunks.map(Some).chain(stream::iter([None]));
            let rewrite = move |chunk: Option<std::io::Result<Bytes>>| match chunk {
                Some(chunk) => chunk.map(|chunk| Bytes::from(scanner.pass(&self, &chunk))),
                None => Ok(scanner.link.take().unwrap_or_default().into()),
            };
            with_end.map(rewrite).boxed()
        })
    }

    /// Adds the proxy prefix to a link with an absolute path on the backend. Relative links and
    /// links to other hosts are unchanged.
    fn rewrite(&self, link: &[u8]) -> Vec<u8> {
        let starts = ["//", "http://", "https://"];
        let path = match starts.iter().find_map(|it| link.strip_prefix(it.as_bytes())) {
            Some(rest) => self.hosts.iter().find_map(|it| rest.strip_prefix(it.as_bytes())),
            None => Some(link),
        };
        match path.filter(|path| path.starts_with(b"/")) {
            Some(path) if path.starts_with(self.prefix.as_bytes()) => path.to_vec(),
            Some(path) => [self.prefix.as_bytes(), path].concat(),
            None => link.to_vec(),
        }
    }
}

fn decompress(chunks: ByteChunks) -> ByteChunks {
    let start = (chunks, Bytes::new(), MultiGzDecoder::new(Vec::new()));
    let unpacked = stream::try_unfold(start, |(mut chunks, mut rest, mut decoder)| async move {
        if rest.is_empty() {
            let Some(chunk) = chunks.next().await else { return Ok(None) };
            rest = chunk?;
        }
        decoder.write_all(&rest.split_to(rest.len().min(COMPRESSED_BYTES_MAX)))?;
        decoder.flush()?;
        Ok(Some((Bytes::from(take(decoder.get_mut())), (chunks, rest, decoder))))
    });
    unpacked.boxed()
}

/// The state of the HTML scanner: the part of the page that the next byte belongs to.
#[derive(Clone, Copy, Default)]
enum PagePart {
    #[default]
    Text,
    Element,
    Space,
    Attribute,
    BeforeValue,
    /// An attribute value, with the quote character that ends it, if any.
    Value(Option<u8>),
    /// A comment or raw text such as a script, with its terminator and the number of terminator
    /// bytes matched so far.
    Until(&'static str, usize),
}

#[derive(Default)]
struct PageScanner {
    part: PagePart,
    element: String,
    attribute: String,
    /// The buffered start of a link that has not been written out yet.
    link: Option<Vec<u8>>,
}

impl PageScanner {
    fn pass(&mut self, links: &LinkPrefix, chunk: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(chunk.len());
        for &byte in chunk {
            let was_before = matches!(self.part, PagePart::BeforeValue);
            self.part = self.next(byte.to_ascii_lowercase());
            let is_value = matches!(self.part, PagePart::Value(_));
            if was_before && is_value && self.is_link() {
                self.link = Some(Vec::new());
            }
            if let Some(link) = self.link.take_if(|it| !is_value || it.len() >= KEPT_BYTES_MAX) {
                out.extend(links.rewrite(&link));
            }
            let opens = was_before && matches!(byte, b'"' | b'\'');
            self.link.as_mut().filter(|_| !opens).unwrap_or(&mut out).push(byte);
        }
        out
    }

    fn is_link(&self) -> bool {
        let found = LINKS.iter().find(|(attribute, _)| *attribute == self.attribute);
        found.is_some_and(|(_, elements)| elements.split(' ').any(|it| it == self.element))
    }

    fn next(&mut self, byte: u8) -> PagePart {
        use PagePart::{Attribute, BeforeValue, Element, Space, Text, Until, Value};
        let add = |name: &mut String| {
            if name.len() < KEPT_BYTES_MAX {
                name.push(byte.into());
            }
        };
        match (self.part, byte) {
            (Text | Element, b'<') => {
                self.element.clear();
                Element
            }
            (Text, _) => Text,
            (Until(end, seen), _) if end.as_bytes()[seen] == byte => {
                if seen + 1 == end.len() {
                    Text
                } else {
                    Until(end, seen + 1)
                }
            }
            (Until("-->", 2), b'-') => self.part,
            (Until(end, _), _) => Until(end, usize::from(end.as_bytes()[0] == byte)),
            (Value(Some(quote)), _) if quote == byte => Space,
            (Value(Some(_)), _) => self.part,
            (Element, b'-') if self.element == "!-" => Until("-->", 0),
            (Element, _) if self.element.is_empty() && !matches!(byte, b'a'..=b'z' | b'!') => Text,
            (_, b'>') => {
                let end = TEXT_ENDS.into_iter().find(|end| end[2..] == self.element);
                end.map_or(Text, |end| Until(end, 0))
            }
            (BeforeValue, _) if byte.is_ascii_whitespace() => BeforeValue,
            _ if byte.is_ascii_whitespace() => Space,
            (BeforeValue, b'"' | b'\'') => Value(Some(byte)),
            (BeforeValue | Value(None), _) => Value(None),
            (Element, _) => {
                add(&mut self.element);
                Element
            }
            (Space | Attribute, b'=') => BeforeValue,
            (Space, _) => {
                self.attribute = char::from(byte).into();
                Attribute
            }
            (Attribute, _) => {
                add(&mut self.attribute);
                Attribute
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_backend_links_are_rewritten_regardless_of_chunk_boundaries() {
        let links = LinkPrefix { prefix: "/P".into(), hosts: ["pod:80".into(), "api".into()] };
        let long = format!("<img src='%/{}'>", "x".repeat(3 * KEPT_BYTES_MAX));
        for page in [
            "<a href=\"%/x?a=1\">é</a><IMG alt='a > b' SRC = %/y><form hidden action='%/'>",
            "<a href=x><a href='//other/x'><a href='/P/x'><a href='http://pod:8080/'><p href=/x>",
            "<!-- <a href='/x'> ---> 1 < 2 <script src=%/s>'<a href=/x>'</script><a href=%/y>",
            &long,
        ] {
            for (origin, size) in [("", 1), ("", 7), ("http://pod:80", 3), ("//api", 9999)] {
                let (sent, mut scanner) = (page.replace('%', origin), PageScanner::default());
                let out = sent.as_bytes().chunks(size).flat_map(|it| scanner.pass(&links, it));
                assert_eq!(String::from_utf8(out.collect()), Ok(page.replace('%', "/P")));
            }
        }
    }
}
