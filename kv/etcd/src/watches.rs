//! One-shot watches on top of etcd's watchers, for one connection.
//!
//! A watcher is started before the read that needs it, so it never has to begin in the past, where
//! a compaction may have been. The read then arms the watch with its revision, and the first later
//! event fires it. A watcher whose events nobody waits for is cancelled. If a watcher or the
//! connection ends, its armed watches fire, since a change may have been missed.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::channel::mpsc;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use crate::member::Failure;
use crate::proto::watch_request::RequestUnion;
use crate::proto::{WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse};

/// What a watch is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    pub(crate) path: String,
    pub(crate) key: Bytes,
    /// The end of the keys below the path, if it is about the path's children. Otherwise empty.
    pub(crate) range_end: Bytes,
}

/// The watchers of a connection.
pub(crate) struct Watches {
    requests: mpsc::UnboundedSender<WatchRequest>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_id: i64,
    ids: BTreeMap<Subject, i64>,
    watchers: BTreeMap<i64, Watcher>,
}

struct Watcher {
    subject: Subject,
    /// `Some` once etcd has started the watcher, or has refused it for this reason. Each read in
    /// progress has a receiver.
    started: watch::Sender<Option<Result<(), String>>>,
    /// The revision of the oldest read whose watch has not fired.
    armed_at: Option<i64>,
    /// The revision of the last event.
    changed_at: i64,
}

/// A running watcher, for one read.
pub(crate) struct Started {
    id: i64,
    _in_use: watch::Receiver<Option<Result<(), String>>>,
}

impl Watches {
    /// Also returns the requests for the stream.
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<WatchRequest>) {
        let (requests, outgoing) = mpsc::unbounded();
        (Self { requests, state: Mutex::default() }, outgoing)
    }

    /// Waits until etcd watches a subject.
    pub(crate) async fn start(&self, subject: &Subject) -> Result<Started, Failure> {
        let (id, mut started) = self.find_or_request(subject);
        let result = started.wait_for(Option::is_some).await.map(|result| result.clone());
        match result {
            Ok(Some(Ok(()))) => Ok(Started { id, _in_use: started }),
            Ok(Some(Err(why))) => Err(Status::unknown(why).into()),
            Ok(None) | Err(_) => Err(Failure::Unreachable),
        }
    }

    fn find_or_request(
        &self,
        subject: &Subject,
    ) -> (i64, watch::Receiver<Option<Result<(), String>>>) {
        let state = &mut *self.state.lock();
        let id = *state.ids.entry(subject.clone()).or_insert_with(|| {
            state.last_id += 1;
            state.last_id
        });

        let watcher = state.watchers.entry(id).or_insert_with(|| {
            let Subject { key, range_end, .. } = subject.clone();
            self.send(RequestUnion::CreateRequest(WatchCreateRequest {
                key,
                range_end,
                watch_id: id,
            }));
            let started = watch::Sender::new(None);
            Watcher { subject: subject.clone(), started, armed_at: None, changed_at: 0 }
        });
        (id, watcher.started.subscribe())
    }

    /// Arms a watch after a read at this revision. Returns whether it fires at once.
    pub(crate) fn arm(&self, started: Started, revision: i64) -> bool {
        let mut state = self.state.lock();
        let Some(watcher) = state.watchers.get_mut(&started.id) else { return true };

        let has_changed = watcher.changed_at > revision;
        if !has_changed {
            watcher.armed_at = Some(watcher.armed_at.map_or(revision, |older| older.min(revision)));
        }
        has_changed
    }

    /// Takes a response of the stream. Returns the path whose watch fires, if there is one.
    pub(crate) fn on_response(&self, response: WatchResponse) -> Option<String> {
        let mut state = self.state.lock();
        let mut id = response.watch_id;

        // etcd answers in order, and a refusal does not name its watcher.
        if response.created && response.canceled {
            let waiting =
                state.watchers.iter().find(|(_, watcher)| watcher.started.borrow().is_none());
            id = *waiting?.0;
        }
        if response.canceled {
            let watcher = state.remove(id)?;
            watcher.started.send_replace(Some(Err(response.cancel_reason)));
            return watcher.armed_at.map(|_| watcher.subject.path);
        }

        let watcher = state.watchers.get_mut(&id)?;
        if response.created {
            watcher.started.send_replace(Some(Ok(())));
        }

        // A list of children changes only when a key is created (version 1) or deleted (0).
        let is_list = !watcher.subject.range_end.is_empty();
        let mut keys = response.events.iter().filter_map(|event| event.kv.as_ref());
        let last = keys.rfind(|found| !is_list || found.version <= 1)?;
        watcher.changed_at = last.mod_revision;

        let is_read = watcher.started.receiver_count() > 0;
        let was_wanted = watcher.armed_at.is_some();
        let fired = watcher.armed_at.take_if(|armed_at| *armed_at < last.mod_revision);
        let path = fired.map(|_| watcher.subject.path.clone());

        let is_gone = !is_list && last.version == 0;
        if !is_read && watcher.armed_at.is_none() && (is_gone || !was_wanted) {
            state.remove(id);
            self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: id }));
        }
        path
    }

    /// Ends all watchers with their connection. Returns the paths whose watches fire.
    pub(crate) fn end(&self) -> Vec<String> {
        self.requests.close_channel();
        let mut state = self.state.lock();
        state.ids.clear();

        let watchers = std::mem::take(&mut state.watchers).into_values();
        watchers.filter_map(|watcher| watcher.armed_at.map(|_| watcher.subject.path)).collect()
    }

    fn send(&self, request: RequestUnion) {
        // If the stream has ended, the call that waits for the watcher times out.
        let _ = self.requests.unbounded_send(WatchRequest { request_union: Some(request) });
    }
}

impl State {
    fn remove(&mut self, id: i64) -> Option<Watcher> {
        let watcher = self.watchers.remove(&id)?;
        self.ids.remove(&watcher.subject);
        Some(watcher)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::proto::{Event, KeyValue};

    fn started(watches: &Watches) -> Started {
        let subject = Subject { path: "a".into(), key: "/a".into(), range_end: Bytes::new() };
        let (watch_id, _reading) = watches.find_or_request(&subject);
        watches.on_response(WatchResponse { watch_id, created: true, ..WatchResponse::default() });
        watches.start(&subject).now_or_never().unwrap().unwrap()
    }

    fn put_at(mod_revision: i64) -> WatchResponse {
        let kv = Some(KeyValue { mod_revision, version: 2, ..KeyValue::default() });
        WatchResponse { watch_id: 1, events: vec![Event { kv }], ..WatchResponse::default() }
    }

    #[test]
    fn only_a_change_after_the_read_fires_whichever_arrives_first() {
        let (watches, _requests) = Watches::new();
        let reading = started(&watches);
        assert_eq!(watches.on_response(put_at(6)), None);
        assert!(watches.arm(reading, 5));

        assert!(!watches.arm(started(&watches), 7));
        assert_eq!(watches.on_response(put_at(7)), None);
        assert_eq!(watches.on_response(put_at(8)).as_deref(), Some("a"));
        assert_eq!(watches.on_response(put_at(9)), None);
        assert!(watches.state.lock().watchers.is_empty(), "nobody waits for its events");
    }

    #[test]
    fn a_watcher_that_a_compaction_ends_fires_its_watch() {
        let (watches, _requests) = Watches::new();
        assert!(!watches.arm(started(&watches), 5));

        let ended = WatchResponse { watch_id: 1, canceled: true, ..WatchResponse::default() };
        assert_eq!(watches.on_response(ended).as_deref(), Some("a"));
        assert_eq!(started(&watches).id, 2);
    }
}
