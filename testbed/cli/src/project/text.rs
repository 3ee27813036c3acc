//! A score as text: the table of points, and what to do next.

use checker::text::{quoted, wrapped};

use super::score::PartScore;
use super::{Milestone, STAGES_DIR, Stage};

/// Width of the text that is wrapped.
const WIDTH: usize = 100;

/// The table of points. Its lines are printed one by one, since a part may take a while.
pub(crate) struct Table {
    /// Whether the parts are grouped by milestone.
    is_grouped: bool,
    /// Width of the first column.
    name_width: usize,
}

impl Table {
    pub(crate) fn new(stage: &Stage) -> Self {
        let longest = stage.parts().map(|part| part.name.len()).max().unwrap_or_default();
        Self { is_grouped: stage.milestones.len() > 1, name_width: longest.max(14) + 4 }
    }

    /// The lines before the parts of a milestone.
    pub(crate) fn heading(&self, milestone: &Milestone) -> String {
        if !self.is_grouped {
            return String::new();
        }
        format!("\nMilestone {}: {}\n", milestone.number, milestone.name)
    }

    /// The line of a part, and its hint.
    pub(crate) fn part(&self, part: &PartScore) -> String {
        let indent = if self.is_grouped { "  " } else { "" };
        let name = format!("{indent}{}", part.name);
        let failure = part.failure.as_deref().unwrap_or_default();
        let mut text = self.line(&name, std::slice::from_ref(part), failure);

        if let Some(hint) = &part.hint {
            text += &wrapped(hint, &format!("{indent}    "), WIDTH);
            text.push('\n');
        }
        text
    }

    /// The line after the parts of a milestone.
    pub(crate) fn subtotal(&self, parts: &[PartScore]) -> String {
        if self.is_grouped { self.line("  subtotal", parts, "") } else { String::new() }
    }

    pub(crate) fn total(&self, parts: &[PartScore]) -> String {
        let gap = if self.is_grouped { "\n" } else { "" };
        format!("{gap}{}", self.line("total", parts, ""))
    }

    fn line(&self, name: &str, parts: &[PartScore], remark: &str) -> String {
        let points: u32 = parts.iter().map(|part| part.points).sum();
        let points_max: u32 = parts.iter().map(|part| part.points_max).sum();

        let width = self.name_width;
        let line = format!("{name:<width$} {points:>3}/{points_max:<3}  {remark}");
        format!("{}\n", line.trim_end())
    }
}

/// What to do after a score. `scored` may be only some parts of the stage.
pub(crate) fn next_step(stage: &Stage, scored: &[PartScore], first_seed: u64) -> String {
    let number = stage.number;
    let milestone_of = |part: &PartScore| {
        let has_part =
            |milestone: &&Milestone| milestone.parts.iter().any(|own| own.name == part.name);
        stage.milestones.iter().find(has_part)
    };

    if let Some(unfinished) =
        scored.iter().find(|part| part.failure.is_some()).and_then(milestone_of)
    {
        // Other seeds may not show the failure again.
        let seed = if first_seed == 1 { String::new() } else { format!(" --seed {first_seed}") };
        return task(stage, unfinished, &seed);
    }

    if scored.len() < stage.parts().count() {
        // A student who has scored exactly one milestone goes on to the next.
        let is_scored = |milestone: &Milestone| {
            let names = milestone.parts.iter().map(|part| &part.name);
            names.eq(scored.iter().map(|part| &part.name))
        };
        return match stage.milestones.windows(2).find(|pair| is_scored(&pair[0])) {
            Some(pair) => task(stage, &pair[1], ""),
            None => format!("Next: score the whole stage: splitbrain project score {number}\n"),
        };
    }

    let then = match Stage::find(number + 1) {
        Ok(next) => format!("Then start stage {}, {}: {}", next.number, next.title, next.chapter()),
        Err(_) => format!("Then compare your store with others: {STAGES_DIR}/compare.md"),
    };
    format!(
        "Stage {number} has all points.\n\
         Next: try other seeds, as a grader will: splitbrain project score {number} --seed \
         {}\n{then}\n",
        first_seed.wrapping_add(1000)
    )
}

/// The goal of a milestone, its chapter, and the command that scores it, which ends with `flags`.
fn task(stage: &Stage, milestone: &Milestone, flags: &str) -> String {
    let Milestone { number, name, goal, .. } = milestone;
    let mut command = format!("splitbrain project score {}", stage.number);
    let headline = if stage.milestones.len() > 1 {
        command += &format!(" --milestone {}", quoted(name));
        format!("Next: milestone {number}, {name}. {goal}")
    } else {
        format!("Next: {goal}")
    };

    let headline = wrapped(&headline, "", WIDTH);
    format!("{headline}\n    read:  {}\n    score: {command}{flags}\n", stage.chapter())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stage() -> Stage {
        let text = "title = 'consensus'
            [[milestone]]
            name = 'elections'
            goal = 'Elect a leader.'
            part = [
                { name = 'calm', points = 10, seeds = 1, looks_for = '' },
                { name = 'a-part-with-a-long-name', points = 30, seeds = 1, looks_for = '' },
            ]
            [[milestone]]
            name = 'log'
            goal = 'Replicate a log.'
            part = [{ name = 'partitions', points = 60, seeds = 1, looks_for = '' }]";
        Stage::parse(4, text)
    }

    /// The results of the first parts, of which some fail.
    fn scored(stage: &Stage, passes: &[bool]) -> Vec<PartScore> {
        let results = stage.parts().zip(passes).map(|(part, &passes)| PartScore {
            name: part.name.clone(),
            points: if passes { part.points } else { 0 },
            points_max: part.points,
            failure: (!passes).then(|| "seed 1: why".to_owned()),
            hint: (!passes).then(|| "Look here. ".repeat(20)),
            run: None,
        });
        results.collect()
    }

    #[test]
    fn points_are_aligned_and_hints_are_wrapped() {
        let stage = stage();
        let table = Table::new(&stage);
        let parts = scored(&stage, &[true, false]);
        let text = table.part(&parts[0]) + &table.part(&parts[1]) + &table.subtotal(&parts);

        let columns: Vec<usize> = text.lines().filter_map(|line| line.find('/')).collect();
        assert_eq!(columns, [columns[0]; 3], "{text}");
        assert!(text.contains("  Look here.") && text.ends_with(" 10/40\n"), "{text}");
        assert!(text.lines().all(|line| line.len() <= WIDTH), "{text}");
    }

    #[test]
    fn the_next_step_is_the_first_unfinished_milestone() {
        let stage = stage();
        let assert_next = |passes: &[bool], first_seed, expected: &str| {
            let text = next_step(&stage, &scored(&stage, passes), first_seed);
            assert!(text.contains(expected), "{text}");
        };

        assert_next(&[true, false, false], 1, "Elect a leader.\n    read:  stages/4/README.md");
        assert_next(&[true, true, false], 7, "score 4 --milestone log --seed 7\n");
        assert_next(&[true, true], 1, "score 4 --milestone log\n");
        assert_next(&[true], 1, "the whole stage");
        assert_next(&[true, true, true], 1, "--seed 1001\nThen start stage 5");
    }
}
