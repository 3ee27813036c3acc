//! Brings the scenarios of stored findings to the present format.

/// The text of a finding's scenario, as this release would have written it.
pub(super) fn migrated(text: &str) -> String {
    // Version 0.4 has its own name for this target, in fields and in lists of targets.
    let mut migrated = String::new();
    for line in text.split_inclusive('\n') {
        if line.starts_with("name = ") {
            migrated += line;
        } else {
            migrated += &line.replace("\"second_leader\"", "\"leader(1)\"");
        }
    }

    // It states the origin only in a comment. The field goes last among those before any table.
    let has_line = |start| text.lines().any(|line| line.starts_with(start));
    if has_line("# Shrunk from ") && !has_line("origin = ") {
        return migrated.replacen("\n[", "\norigin = \"shrunk\"\n[", 1);
    }
    migrated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenario_of_0_4_gets_its_origin_and_the_present_target() {
        let stored =
            "# Shrunk from x\nname = \"second_leader\"\n\n[[fault]]\nkill = \"second_leader\"\n";
        let present = "# Shrunk from x\nname = \"second_leader\"\n\norigin = \"shrunk\"\n\
                       [[fault]]\nkill = \"leader(1)\"\n";

        assert_eq!(migrated(stored), present);
        assert_eq!(migrated(present), present);

        let of_windows = migrated(&stored.replace('\n', "\r\n"));
        assert_eq!(of_windows.parse::<toml::Table>().unwrap(), present.parse().unwrap());
    }
}
