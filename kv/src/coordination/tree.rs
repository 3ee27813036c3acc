//! The coordination service as a pure state machine: znodes, sessions, one-shot watches, and a
//! queue of events for each session. It uses no clock (the caller passes the time), no network and
//! no files.
//!
//! The embedded and the simulated service share it, so that all calls have the same semantics. A
//! `multi` notes each znode before it changes it, and puts them back if a change fails.
//!
//! The znodes that no session owns and the counter of session ids are durable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kv_core::SessionId;
use serde::{Deserialize, Serialize, Serializer};

use crate::coordination::lease::RENEWALS;
use crate::coordination::{Change, Changed, CoordinationError, CreateMode, Znode};

/// State of the service. Its JSON form is the durable part: without sessions, and without their
/// znodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tree {
    /// Number of sessions that were ever opened, so that no id is used twice.
    sessions_opened: u64,
    #[serde(serialize_with = "serialize_persistent")]
    znodes: BTreeMap<String, StoredZnode>,
    #[serde(skip)]
    sessions: BTreeMap<SessionId, SessionState>,
    /// Sessions that watch the creation, change or deletion of a znode, by path.
    #[serde(skip)]
    data_watches: BTreeMap<String, BTreeSet<SessionId>>,
    /// Sessions that watch the list of a znode's children, by path.
    #[serde(skip)]
    child_watches: BTreeMap<String, BTreeSet<SessionId>>,
    #[serde(skip)]
    revision: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredZnode {
    #[serde(with = "text")]
    data: Vec<u8>,
    version: u64,
    #[serde(skip)]
    owner: Option<SessionId>,
    /// Number of sequential children that were ever created.
    sequence: u64,
}

fn serialize_persistent<S: Serializer>(
    znodes: &BTreeMap<String, StoredZnode>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(znodes.iter().filter(|(_, znode)| znode.owner.is_none()))
}

/// Serializes data as text, so that it is readable in the file. All data of the store is text.
/// Other data becomes a list of numbers.
mod text {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Data {
        Text(String),
        Bytes(Vec<u8>),
    }

    pub(super) fn serialize<S: Serializer>(data: &[u8], to: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(data) {
            Ok(text) => text.serialize(to),
            Err(_) => data.serialize(to),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        Ok(match Data::deserialize(from)? {
            Data::Text(text) => text.into_bytes(),
            Data::Bytes(bytes) => bytes,
        })
    }
}

#[derive(Clone, Debug, Default)]
struct SessionState {
    /// Time at which the session ends unless it is kept alive; `None` for no limit.
    deadline: Option<Duration>,
    /// Paths that changed, numbered from 1, not yet acknowledged.
    events: VecDeque<(u64, String)>,
    event_count: u64,
}

impl Tree {
    /// A counter that grows whenever the durable part changes.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Opens a session, which ends at `deadline` unless it is kept alive.
    pub fn open_session(&mut self, deadline: Option<Duration>) -> SessionId {
        self.sessions_opened += 1;
        self.revision += 1;
        let session = SessionId(self.sessions_opened);
        let state = SessionState { deadline, ..SessionState::default() };
        self.sessions.insert(session, state);
        session
    }

    pub fn sessions(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.sessions.keys().copied()
    }

    /// Keeps a session alive until `deadline`.
    ///
    /// # Errors
    /// Returns `Expired` if the session has ended.
    pub fn keep_session(
        &mut self,
        session: SessionId,
        deadline: Option<Duration>,
    ) -> Result<(), CoordinationError> {
        self.live_session(session)?.deadline = deadline;
        Ok(())
    }

    /// Ends a session, removes its ephemeral znodes, and notifies the sessions that watch them.
    pub fn end_session(&mut self, session: SessionId) {
        if self.sessions.remove(&session).is_none() {
            return;
        }

        for watches in [&mut self.data_watches, &mut self.child_watches] {
            watches.retain(|_, watchers| {
                watchers.remove(&session);
                !watchers.is_empty()
            });
        }

        let owned: Vec<String> = self
            .znodes
            .iter()
            .filter(|(_, znode)| znode.owner == Some(session))
            .map(|(path, _)| path.clone())
            .collect();
        let mut triggers = Triggers::default();
        for path in owned {
            self.znodes.remove(&path);
            triggers.created_or_deleted(&path);
        }
        self.fire(&triggers);
    }

    /// Ends the sessions whose deadline has passed, and returns them.
    pub fn expire(&mut self, now: Duration) -> Vec<SessionId> {
        let expired: Vec<SessionId> = self
            .sessions
            .iter()
            .filter(|(_, state)| state.deadline.is_some_and(|deadline| deadline <= now))
            .map(|(session, _)| *session)
            .collect();

        for session in &expired {
            self.end_session(*session);
        }
        expired
    }

    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        self.sessions.values().filter_map(|state| state.deadline).min()
    }

    /// Reads a znode and watches it, in one step.
    ///
    /// # Errors
    /// Returns `Expired` if the session has ended.
    pub fn read(
        &mut self,
        session: SessionId,
        path: &str,
    ) -> Result<Option<Znode>, CoordinationError> {
        self.live_session(session)?;
        assert_valid(path);
        watch(&mut self.data_watches, path, session);
        Ok(self.peek(path))
    }

    /// Reads a znode without a session or watch.
    #[must_use]
    pub fn peek(&self, path: &str) -> Option<Znode> {
        self.znodes.get(path).map(|stored| Znode {
            data: stored.data.clone(),
            version: stored.version,
            owner: stored.owner,
        })
    }

    /// Lists the names of a znode's children without a session or watch.
    pub fn peek_children<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a str> {
        children_of(&self.znodes, path)
    }

    /// Lists the names of a znode's children and watches the list, in one step.
    ///
    /// # Errors
    /// Returns `Expired` if the session has ended.
    pub fn children(
        &mut self,
        session: SessionId,
        path: &str,
    ) -> Result<Vec<String>, CoordinationError> {
        self.live_session(session)?;
        assert_valid(path);
        watch(&mut self.child_watches, path, session);
        Ok(children_of(&self.znodes, path).map(str::to_string).collect())
    }

    /// Applies all changes or none, and notifies the sessions that watch the changed znodes.
    ///
    /// # Errors
    /// `Expired`, if the session has ended; `Conflict`, if a check failed.
    pub fn multi(
        &mut self,
        session: SessionId,
        changes: Vec<Change>,
    ) -> Result<Vec<Changed>, CoordinationError> {
        self.live_session(session)?;

        let mut draft = Draft {
            znodes: &mut self.znodes,
            before: Vec::new(),
            triggers: Triggers::default(),
            is_durable: false,
        };
        let changed = changes
            .into_iter()
            .map(|change| draft.apply(session, change))
            .collect::<Result<Vec<Changed>, CoordinationError>>()
            .inspect_err(|_| draft.undo())?;

        let Draft { triggers, is_durable, .. } = draft;
        self.revision += u64::from(is_durable);
        self.fire(&triggers);
        Ok(changed)
    }

    /// Replaces the znodes that no session owns by those of a backup, and fires all watches.
    pub fn restore(&mut self, backup: &Self) {
        self.znodes.retain(|_, znode| znode.owner.is_some());
        let persistent = backup.znodes.iter().filter(|(_, znode)| znode.owner.is_none());
        self.znodes.extend(persistent.map(|(path, znode)| (path.clone(), znode.clone())));
        self.revision += 1;

        self.fire(&Triggers {
            data: self.data_watches.keys().cloned().collect(),
            children: self.child_watches.keys().cloned().collect(),
        });
    }

    /// The events that a session has not acknowledged yet, oldest first, each with its number.
    #[must_use]
    pub fn events(&self, session: SessionId) -> Vec<(u64, String)> {
        self.sessions
            .get(&session)
            .map(|state| state.events.iter().cloned().collect())
            .unwrap_or_default()
    }

    /// The oldest of those events.
    #[must_use]
    pub fn next_event(&self, session: SessionId) -> Option<(u64, String)> {
        self.sessions.get(&session)?.events.front().cloned()
    }

    /// Removes the events up to this number, which the session has received.
    pub fn acknowledge(&mut self, session: SessionId, upto: u64) {
        if let Some(state) = self.sessions.get_mut(&session) {
            state.events.retain(|(number, _)| *number > upto);
        }
    }

    #[must_use]
    pub fn is_alive(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    fn live_session(&mut self, session: SessionId) -> Result<&mut SessionState, CoordinationError> {
        self.sessions.get_mut(&session).ok_or(CoordinationError::Expired)
    }

    /// Fires and removes the watches on changed paths, with one event for each session and path.
    fn fire(&mut self, triggers: &Triggers) {
        let mut events: BTreeSet<(SessionId, &String)> = BTreeSet::new();
        for (watches, paths) in [
            (&mut self.data_watches, &triggers.data),
            (&mut self.child_watches, &triggers.children),
        ] {
            for path in paths {
                let watchers = watches.remove(path).unwrap_or_default();
                events.extend(watchers.into_iter().map(|session| (session, path)));
            }
        }

        for (session, path) in events {
            if let Some(state) = self.sessions.get_mut(&session) {
                state.event_count += 1;
                state.events.push_back((state.event_count, path.clone()));
            }
        }
    }
}

/// The znodes while a `multi` applies its changes.
struct Draft<'a> {
    znodes: &'a mut BTreeMap<String, StoredZnode>,
    /// What was at each path before it was changed, oldest first.
    before: Vec<(String, Option<StoredZnode>)>,
    triggers: Triggers,
    /// Whether the persistent state has changed.
    is_durable: bool,
}

impl Draft<'_> {
    fn note(&mut self, path: &str) {
        self.before.push((path.to_owned(), self.znodes.get(path).cloned()));
    }

    fn undo(&mut self) {
        for (path, stored) in self.before.drain(..).rev() {
            match stored {
                Some(stored) => self.znodes.insert(path, stored),
                None => self.znodes.remove(&path),
            };
        }
    }

    fn apply(&mut self, session: SessionId, change: Change) -> Result<Changed, CoordinationError> {
        match change {
            Change::Create { path, data, mode } => self.create(session, path, data, mode),
            Change::Set { path, data, version } => {
                let stored = self.existing(&path, version)?;
                // A renewal matters only to the nodes of this process, which end with it.
                let is_renewal = stored.data == data && parent_of(&path) == Some(RENEWALS);
                stored.data = data;
                stored.version += 1;
                let version = stored.version;
                self.is_durable |= stored.owner.is_none() && !is_renewal;
                self.triggers.set(&path);
                Ok(Changed { path, version })
            }
            Change::Delete { path, version } => {
                let owner = self.existing(&path, version)?.owner;
                if children_of(self.znodes, &path).next().is_some() {
                    return Err(CoordinationError::Conflict);
                }

                self.znodes.remove(&path);
                self.is_durable |= owner.is_none();
                self.triggers.created_or_deleted(&path);
                Ok(Changed { path, version: 0 })
            }
        }
    }

    fn create(
        &mut self,
        session: SessionId,
        mut path: String,
        data: Vec<u8>,
        mode: CreateMode,
    ) -> Result<Changed, CoordinationError> {
        assert_valid(&path);
        self.create_parents(&path)?;

        if mode == CreateMode::EphemeralSequential {
            let parent = parent_of(&path).expect("a sequential znode has a parent");
            let parent = self.existing(parent, None)?;
            path = format!("{path}{:010}", parent.sequence);
            parent.sequence += 1;
            self.is_durable = true;
        }

        if self.znodes.contains_key(&path) {
            return Err(CoordinationError::Conflict);
        }
        let owner = (mode != CreateMode::Persistent).then_some(session);
        self.is_durable |= owner.is_none();
        self.insert(path.clone(), data, owner);
        Ok(Changed { path, version: 0 })
    }

    /// Creates the missing parents of a path. An ephemeral znode cannot have children.
    fn create_parents(&mut self, path: &str) -> Result<(), CoordinationError> {
        for (slash, _) in path.match_indices('/') {
            let parent = &path[..slash];
            match self.znodes.get(parent) {
                Some(stored) if stored.owner.is_some() => return Err(CoordinationError::Conflict),
                Some(_) => {}
                None => {
                    self.is_durable = true;
                    self.insert(parent.to_string(), Vec::new(), None);
                }
            }
        }
        Ok(())
    }

    fn insert(&mut self, path: String, data: Vec<u8>, owner: Option<SessionId>) {
        self.note(&path);
        self.triggers.created_or_deleted(&path);
        let stored = StoredZnode { data, version: 0, owner, sequence: 0 };
        self.znodes.insert(path, stored);
    }

    fn existing(
        &mut self,
        path: &str,
        version: Option<u64>,
    ) -> Result<&mut StoredZnode, CoordinationError> {
        assert_valid(path);
        self.note(path);
        self.znodes
            .get_mut(path)
            .filter(|stored| version.is_none_or(|version| version == stored.version))
            .ok_or(CoordinationError::Conflict)
    }
}

/// The paths whose watches a change fires.
#[derive(Default)]
struct Triggers {
    data: BTreeSet<String>,
    children: BTreeSet<String>,
}

impl Triggers {
    fn set(&mut self, path: &str) {
        self.data.insert(path.to_string());
    }

    /// Records a creation or deletion. It affects the znode, the (empty) list of its children, and
    /// its parent's list.
    fn created_or_deleted(&mut self, path: &str) {
        self.set(path);
        self.children.insert(path.to_string());
        self.children.extend(parent_of(path).map(ToString::to_string));
    }
}

fn watch(watches: &mut BTreeMap<String, BTreeSet<SessionId>>, path: &str, session: SessionId) {
    watches.entry(path.to_string()).or_default().insert(session);
}

fn parent_of(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent)
}

/// The names of the direct children of a path, sorted.
fn children_of<'a>(
    znodes: &'a BTreeMap<String, StoredZnode>,
    path: &str,
) -> impl Iterator<Item = &'a str> {
    let prefix = format!("{path}/");
    znodes
        .range(prefix.clone()..)
        .map_while(move |(path, _)| path.strip_prefix(&prefix))
        .filter(|rest| !rest.contains('/'))
}

fn assert_valid(path: &str) {
    assert!(path.split('/').all(|name| !name.is_empty()), "a path is names joined by slashes");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(path: &str, data: &str, mode: CreateMode) -> Change {
        Change::Create { path: path.to_string(), data: data.as_bytes().to_vec(), mode }
    }

    fn set(path: &str, data: &str) -> Change {
        Change::Set { path: path.to_string(), data: data.as_bytes().to_vec(), version: None }
    }

    fn delete(path: &str) -> Change {
        Change::Delete { path: path.to_string(), version: None }
    }

    fn paths(tree: &Tree, session: SessionId) -> Vec<String> {
        tree.events(session).into_iter().map(|(_, path)| path).collect()
    }

    #[test]
    fn only_persistent_znodes_survive_a_restart() {
        let mut tree = Tree::default();
        let session = tree.open_session(None);
        let changes = vec![
            create("nodes/1", "here", CreateMode::Ephemeral),
            create("shards/0", "record", CreateMode::Persistent),
            create("shards/1", "\u{0}", CreateMode::Persistent),
            set("shards/0", "record 2"),
        ];
        tree.multi(session, changes).unwrap();

        let json = serde_json::to_string(&tree).unwrap();
        let mut restored: Tree = serde_json::from_str(&json).unwrap();
        assert_eq!(restored.peek("nodes/1"), None);
        assert_eq!(restored.peek("shards/0"), tree.peek("shards/0"));
        assert_eq!(restored.peek("shards/1"), tree.peek("shards/1"));
        assert!(restored.peek("nodes").is_some());
        assert!(restored.open_session(None) > session);
    }

    #[test]
    fn a_change_of_ephemeral_znodes_alone_needs_no_disk() {
        let mut tree = Tree::default();
        let session = tree.open_session(None);
        let first = create("leases/1", "", CreateMode::Ephemeral);
        tree.multi(session, vec![first]).unwrap();
        let revision = tree.revision();

        let again = create("leases/2", "", CreateMode::Ephemeral);
        tree.multi(session, vec![again, set("leases/1", "1"), delete("leases/2")]).unwrap();
        assert_eq!(tree.revision(), revision);

        tree.multi(session, vec![set("leases", "")]).unwrap();
        assert!(tree.revision() > revision);
    }

    #[test]
    fn a_failed_multi_leaves_no_trace() {
        let mut tree = Tree::default();
        let session = tree.open_session(None);
        tree.read(session, "a").unwrap();

        let changes = vec![create("a", "", CreateMode::Persistent), set("b", "")];
        assert_eq!(tree.multi(session, changes), Err(CoordinationError::Conflict));
        assert_eq!(tree.peek("a"), None);
        assert!(tree.events(session).is_empty());
    }

    #[test]
    fn silent_session_expires_at_its_deadline() {
        let mut tree = Tree::default();
        let second = Duration::from_secs(1);
        let quiet = tree.open_session(Some(second));
        let other = tree.open_session(None);
        let mine = create("nodes/1", "", CreateMode::Ephemeral);
        tree.multi(quiet, vec![mine]).unwrap();
        tree.read(other, "nodes/1").unwrap();
        tree.children(other, "nodes").unwrap();

        assert_eq!(tree.next_deadline(), Some(second));
        assert!(tree.expire(second / 2).is_empty());
        tree.keep_session(quiet, Some(second * 2)).unwrap();
        assert!(tree.expire(second).is_empty());

        assert_eq!(tree.expire(second * 2), [quiet]);
        assert_eq!(paths(&tree, other), ["nodes", "nodes/1"]);
        assert_eq!(tree.read(quiet, "nodes"), Err(CoordinationError::Expired));
        assert_eq!(tree.next_deadline(), None);
    }

    #[test]
    fn events_stay_until_they_are_acknowledged() {
        let mut tree = Tree::default();
        let session = tree.open_session(None);
        for path in ["a", "b"] {
            tree.read(session, path).unwrap();
            let made = create(path, "", CreateMode::Persistent);
            tree.multi(session, vec![made]).unwrap();
        }

        assert_eq!(tree.events(session).len(), 2);
        tree.acknowledge(session, 1);
        assert_eq!(tree.events(session), [(2, "b".to_string())]);
    }

    #[test]
    fn a_znode_with_children_stays_and_an_ephemeral_one_gets_none() {
        let mut tree = Tree::default();
        let session = tree.open_session(None);
        let made = create("a/b", "", CreateMode::Ephemeral);
        tree.multi(session, vec![made]).unwrap();

        let refused = tree.multi(session, vec![delete("a")]);
        assert_eq!(refused, Err(CoordinationError::Conflict));
        let below = create("a/b/c", "", CreateMode::Persistent);
        assert_eq!(tree.multi(session, vec![below]), Err(CoordinationError::Conflict));

        tree.multi(session, vec![delete("a/b"), delete("a")]).unwrap();
        assert_eq!(tree.peek("a"), None);
    }
}
