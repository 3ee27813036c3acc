//! The account with which a container starts, as the OCI image specification describes for `User`.

use root::Owner;

use crate::error::ImageError;

/// The columns of `/etc/passwd` and of `/etc/group`.
const NAME: usize = 0;
const ID: usize = 2;
const GROUP_OF_USER: usize = 3;
const HOME_OF_USER: usize = 5;
const MEMBERS_OF_GROUP: usize = 3;

#[derive(Debug, PartialEq)]
pub(crate) struct Account {
    pub(crate) owner: Owner,
    pub(crate) further_groups: Vec<u32>,
    pub(crate) home: String,
}

/// A line of one of those files.
#[derive(Clone, Copy)]
struct Row<'a>(&'a str);

impl<'a> Row<'a> {
    fn find(file: &'a str, name_or_id: &str) -> Option<Self> {
        let column = if name_or_id.parse::<u32>().is_ok() { ID } else { NAME };
        file.lines().map(Row).find(|row| row.text(column) == name_or_id)
    }

    fn text(self, column: usize) -> &'a str {
        self.0.split(':').nth(column).unwrap_or_default()
    }

    fn number(self, column: usize) -> Option<u32> {
        self.text(column).parse().ok()
    }
}

/// An id need not be in its file.
fn id_of(file: &str, name_or_id: &str) -> Result<u32, ImageError> {
    let id = name_or_id.parse().ok().or_else(|| Row::find(file, name_or_id)?.number(ID));
    id.ok_or_else(|| ImageError::NoAccount(name_or_id.to_owned()))
}

impl Account {
    /// Looks up `USER` or `USER:GROUP`, and further groups, in the texts of the two files.
    pub(super) fn find(
        users: &str,
        groups: &str,
        written: &str,
        more: &[String],
    ) -> Result<Self, ImageError> {
        let (user, stated_group) = written.split_once(':').unwrap_or((written, ""));
        let row = Row::find(users, user);
        let mut further_groups = Vec::new();

        // A stated group takes the place of all that the user has.
        let group = match row {
            _ if !stated_group.is_empty() => id_of(groups, stated_group)?,
            Some(row) => {
                let has_user = |group: &Row<'_>| {
                    group.text(MEMBERS_OF_GROUP).split(',').any(|name| name == row.text(NAME))
                };
                let own = groups.lines().map(Row).filter(has_user);
                further_groups.extend(own.filter_map(|group| group.number(ID)));
                row.number(GROUP_OF_USER).unwrap_or(0)
            }
            None => 0,
        };
        for name in more {
            further_groups.push(id_of(groups, name)?);
        }

        let home = row.map_or("/", |row| row.text(HOME_OF_USER)).to_owned();
        Ok(Self { owner: Owner { user: id_of(users, user)?, group }, further_groups, home })
    }
}
