//! The comments with which `splitbrain init` marks what only the user knows.

use std::fmt;

/// The marks of a system file. A verdict on a file that has some could be about the wrong system.
#[derive(Debug)]
pub struct Marks(Vec<Mark>);

#[derive(Debug)]
struct Mark {
    line: usize,
    task: String,
}

impl Marks {
    /// The beginning of the line of a mark.
    pub const PREFIX: &str = "# FILL IN:";

    /// Finds the marks in the text of a file.
    #[must_use]
    pub fn of(text: &str) -> Self {
        let marks = (1..).zip(text.lines()).filter_map(|(line, text)| {
            let task = text.trim_start().strip_prefix(Self::PREFIX)?;
            Some(Mark { line, task: task.trim().to_owned() })
        });
        Self(marks.collect())
    }

    /// Whether the file is complete.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Marks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Do what each `{}` line says, and delete that line:", Self::PREFIX)?;
        self.0.iter().try_for_each(|Mark { line, task }| write!(f, "\n  line {line}: {task}"))
    }
}
