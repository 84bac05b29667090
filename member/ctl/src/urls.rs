//! URLs as people type them: with or without a scheme, or only a port of this machine.

use raftring_member::ctl::normalize_url;

use crate::exit::{Exit, Problem};

/// Splits lists at commas, semicolons and spaces, and drops the quotes and brackets of a list that was copied from a file.
pub(crate) fn split(lists: &[String]) -> impl Iterator<Item = &str> {
    let items = lists.iter().flat_map(|list| {
        // A password may have a separator. Such a list stays whole, so that its error hides all of the password.
        let is_split = !list.contains('@');
        list.split(move |c: char| is_split && (c.is_whitespace() || ",;\"'\u{feff}".contains(c)))
    });
    items.filter(|item| !matches!(*item, "" | "[" | "]"))
}

/// Returns the URL as members spell it. `scheme` is for a text without one.
pub(crate) fn complete(text: &str, scheme: &str) -> Result<String, Problem> {
    let text = text.trim();
    let whole = match text.strip_prefix(':').unwrap_or(text).parse::<u64>() {
        Ok(port) => format!("{scheme}://localhost:{port}"),
        Err(_) if has_scheme(text) => text.to_owned(),
        Err(_) if text.contains('@') || text.contains(':') && !text.ends_with(']') => {
            format!("{scheme}://{text}")
        }
        Err(_) => {
            return Err(
                Exit::Usage.because(format!("{text:?} has no port: write it like {scheme}://10.0.0.1:2380"))
            );
        }
    };
    normalize_url(&whole).map_err(|refusal| Exit::Usage.because(refusal))
}

/// Like `complete`, with the scheme of the member at that host and port, or else with the one that all members have.
pub(crate) fn among(text: &str, members: &[&String]) -> Result<String, Problem> {
    let (plain, secure) = (complete(text, "http")?, complete(text, "https")?);
    let has = |scheme| members.iter().any(|url| url.starts_with(scheme));
    match (members.contains(&&plain), members.contains(&&secure)) {
        _ if plain == secure => Ok(plain),
        (true, false) => Ok(plain),
        (false, true) => Ok(secure),
        _ if !has("https:") => Ok(plain),
        _ if !has("http:") => Ok(secure),
        _ => Err(Exit::Usage.because(format!("the members have both schemes: write {plain} or {secure}"))),
    }
}

/// The URLs of a new cluster, which has one scheme: the one that is written, or else `scheme`.
pub(crate) fn of_new_cluster(texts: &[&str], scheme: &str) -> Result<Vec<String>, Problem> {
    let written =
        texts.iter().find(|text| has_scheme(text)).map(|text| complete(text, scheme)).transpose()?;
    let scheme = written.as_deref().map_or(scheme, scheme_of);
    let urls = texts.iter().map(|text| complete(text, scheme)).collect::<Result<Vec<_>, _>>()?;
    match urls.iter().find(|url| scheme_of(url) != scheme) {
        Some(url) => Err(Exit::Usage.because(format!(
            "a new cluster has one scheme, but {url} follows a URL with {scheme}://: write all with https:// or all with http://"
        ))),
        None => Ok(urls),
    }
}

pub(crate) fn has_scheme(text: &str) -> bool {
    text.contains("://")
}

pub(crate) fn scheme_of(url: &str) -> &str {
    url.split(':').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_a_url_are_equal() {
        for text in ["9001", ":9001", "localhost:9001", " HTTP://LocalHost:9001/\r", "127.0.0.1:9001/"] {
            assert_eq!(complete(text, "http").expect(text), "http://127.0.0.1:9001");
        }
        assert_eq!(complete("[::1]:1", "https").expect("valid"), "https://[::1]:1");
        for text in [
            "",
            "0",
            "99999",
            "db1",
            "[::1]",
            "::1",
            "http://a:1/status",
            "ftp://a:1",
            "http:/a:1",
            "u:p@a:1",
        ] {
            assert_eq!(complete(text, "http").map_err(|problem| problem.exit), Err(Exit::Usage), "{text}");
        }
    }

    #[test]
    fn no_error_quotes_a_password() {
        for list in ["http://u:hunter2@a:1", "u:hunter2@[::1]", "hunter2@a", "a:1,http://u:hunter2;x y@b:2"] {
            let lists = [list.to_owned()];
            let problem = split(&lists).find_map(|text| complete(text, "http").err()).expect(list);
            assert!(!problem.message.contains("hunter2"), "{}", problem.message);
        }
    }

    #[test]
    fn a_list_may_have_any_separator() {
        let lists = ["a:1, [::1]:2;\r\n", r#"["c:3","d:4"]"#, ""].map(str::to_owned);
        assert_eq!(Vec::from_iter(split(&lists)), ["a:1", "[::1]:2", "c:3", "d:4"]);
    }

    #[test]
    fn a_missing_scheme_is_never_guessed() {
        let [a, b] = ["http://a:1", "https://b:1"].map(str::to_owned);
        let url = |text, members: &[&String]| among(text, members).ok();
        assert_eq!([url("a:1", &[&a, &b]), url("b:1", &[&a, &b])], [Some(a.clone()), Some(b.clone())]);
        assert_eq!([url("c:1", &[&a, &b]), url("c:1", &[&b])], [None, Some("https://c:1".into())]);
        assert_eq!(url("http://b:1", &[&b]).as_deref(), Some("http://b:1"));
    }
}
