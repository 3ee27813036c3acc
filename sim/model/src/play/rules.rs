//! The rules of the protocol, from `docs/store/protocol.md`: for the page of the rules, and for the
//! titles of links to it.

use pulldown_cmark::{Options, Parser, html};

const PROTOCOL: &str = include_str!("../../../../docs/store/protocol.md");

/// The page of the rules. Each rule has an anchor, such as `#R13`.
pub(super) fn page() -> String {
    let mut text = String::new();
    for line in PROTOCOL.lines() {
        match number(line) {
            Some(number) => {
                let place = line.find("**").unwrap_or_default();
                let (before, after) = line.split_at(place);
                text.push_str(&format!("{before}<a id=\"R{number}\"></a>{after}\n"));
            }
            None => text.push_str(&format!("{line}\n")),
        }
    }

    let mut body = String::new();
    html::push_html(&mut body, Parser::new_ext(&text, Options::ENABLE_TABLES));
    include_str!("page/protocol.html").replace("{body}", &body)
}

/// The title of a rule; `None` if there is no such rule.
pub(super) fn title(rule: u8) -> Option<&'static str> {
    let line = PROTOCOL.lines().find(|line| number(line) == Some(rule))?;
    let words = line.split_once("**").map_or(line, |(_, words)| words);
    Some(words.split("**").next().unwrap_or(words))
}

/// The number of the rule that begins in a line.
fn number(line: &str) -> Option<u8> {
    let line = line.trim_start_matches("- ").trim_start();
    let digits = line.strip_prefix("**R")?;
    let end = digits.find(|letter: char| !letter.is_ascii_digit())?;
    digits[..end].parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_has_title_and_anchor() {
        let page = page();
        for rule in 1..=24 {
            assert!(title(rule).is_some(), "R{rule}");
            assert!(page.contains(&format!("<a id=\"R{rule}\"></a>")), "R{rule}");
        }
        assert_eq!(title(13), Some("R13 Sealing."));
        assert_eq!(title(99), None);
    }
}
