//! The tree of znodes as keys of etcd, and a `multi` as a transaction.
//!
//! The znode `shards/3` is the key `CHROOT/shards/3`, with the same bytes as its value. etcd counts
//! a key's versions from 1. A parent has no key, except that the version of a lock's key numbers
//! its queue.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv::coordination::{Change, Changed, CreateMode, Znode};
use kv_core::SessionId;

use crate::proto::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::request_op::Request;
use crate::proto::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RequestOp, TxnRequest, TxnResponse,
};

/// The keys of one cluster.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    /// The chroot, with a slash at both ends.
    prefix: String,
}

/// A transaction, and what its result means for each change.
pub(crate) struct Transaction {
    pub(crate) request: TxnRequest,
    /// The path of each change, and the position of its put if that replaces a version.
    results: Vec<(String, Option<usize>)>,
}

impl Keys {
    pub(crate) fn new(chroot: Option<&str>) -> Self {
        Self { prefix: format!("{}/", chroot.unwrap_or_default()) }
    }

    pub(crate) fn of(&self, path: &str) -> Bytes {
        format!("{}{path}", self.prefix).into()
    }

    /// The start and the end of the keys below a path. `0` is the character after the slash.
    pub(crate) fn below(&self, path: &str) -> (Bytes, Bytes) {
        (self.of(&format!("{path}/")), self.of(&format!("{path}0")))
    }

    /// The sorted names of a path's children, given all keys below it.
    pub(crate) fn children(&self, path: &str, below: &[KeyValue]) -> Vec<String> {
        let start = self.below(path).0.len();
        let name = |found: &KeyValue| {
            let rest = std::str::from_utf8(found.key.get(start..)?).ok()?;
            rest.split('/').next().map(str::to_owned)
        };
        BTreeSet::from_iter(below.iter().filter_map(name)).into_iter().collect()
    }

    /// A transaction that needs the permission to write, and never writes.
    pub(crate) fn probe(&self) -> TxnRequest {
        let key = self.of("cluster");
        let put = PutRequest { key: key.clone(), ..PutRequest::default() };
        TxnRequest { compare: vec![has_version(key, -1)], success: vec![put.into()] }
    }

    /// Translates changes. `counters` has the version of the parent's key for each sequential
    /// znode.
    pub(crate) fn transaction(
        &self,
        lease: i64,
        changes: &[Change],
        counters: &[i64],
    ) -> Transaction {
        let mut request = TxnRequest::default();
        let TxnRequest { compare, success } = &mut request;
        let mut counters = counters.iter().copied();
        let mut ancestors = BTreeSet::new();
        let mut results = Vec::new();

        for change in changes {
            match change {
                Change::Create { path, data, mode } => {
                    ancestors.extend(path.match_indices('/').map(|(slash, _)| &path[..slash]));

                    let mut name = path.clone();
                    if let Some(parent) = counter_of(change) {
                        let count = counters.next().expect("each sequential znode has a counter");
                        compare.push(has_version(self.of(parent), count));
                        success.push(
                            PutRequest { key: self.of(parent), ..PutRequest::default() }.into(),
                        );
                        name = format!("{path}{count:010}");
                    }

                    let lease = if *mode == CreateMode::Persistent { 0 } else { lease };
                    compare.push(has_version(self.of(&name), 0));
                    success.push(PutRequest { lease, ..self.put(&name, data) }.into());
                    results.push((name, None));
                }
                Change::Set { path, data, version } => {
                    compare.push(exists(self.of(path), *version));
                    results.push((path.clone(), Some(success.len())));
                    let put = self.put(path, data);
                    success.push(PutRequest { prev_kv: true, ignore_lease: true, ..put }.into());
                }
                Change::Delete { path, version } => {
                    let (start, range_end) = self.below(path);
                    compare.push(exists(self.of(path), *version));
                    compare.push(Compare { range_end, ..has_version(start, 0) });

                    let delete = DeleteRangeRequest { key: self.of(path) };
                    success.push(RequestOp { request: Some(Request::RequestDeleteRange(delete)) });
                    results.push((path.clone(), None));
                }
            }
        }

        // An ephemeral znode cannot have children.
        compare.extend(ancestors.into_iter().map(|path| Compare {
            target: CompareTarget::Lease.into(),
            key: self.of(path),
            target_union: Some(TargetUnion::Lease(0)),
            ..Compare::default()
        }));
        Transaction { request, results }
    }

    fn put(&self, path: &str, data: &[u8]) -> PutRequest {
        PutRequest {
            key: self.of(path),
            value: Bytes::copy_from_slice(data),
            ..PutRequest::default()
        }
    }
}

impl Transaction {
    /// The result of each change, from the response to a transaction that has succeeded.
    pub(crate) fn changed(self, response: &TxnResponse) -> Vec<Changed> {
        // A znode's version is one below that of its key, so it is that of the key before the put.
        let version = |put: usize| {
            let before = response.responses.get(put)?.response_put.as_ref()?.prev_kv.as_ref()?;
            Some(before.version.unsigned_abs())
        };
        let changed = |(path, put): (String, Option<usize>)| Changed {
            path,
            version: put.and_then(version).unwrap_or(0),
        };
        self.results.into_iter().map(changed).collect()
    }
}

/// The path whose key numbers the znode, if the change creates a sequential one.
pub(crate) fn counter_of(change: &Change) -> Option<&str> {
    let Change::Create { path, mode: CreateMode::EphemeralSequential, .. } = change else {
        return None;
    };
    Some(path.rsplit_once('/').map_or("", |(parent, _)| parent))
}

pub(crate) fn znode(found: KeyValue) -> Znode {
    Znode {
        data: found.value.into(),
        version: found.version.unsigned_abs().saturating_sub(1),
        owner: (found.lease != 0).then(|| SessionId(found.lease.cast_unsigned())),
    }
}

/// The condition that a key has this version of etcd's. A missing key has the version 0.
fn has_version(key: Bytes, version: i64) -> Compare {
    Compare { key, target_union: Some(TargetUnion::Version(version)), ..Compare::default() }
}

/// The condition that a znode exists, and has this version if there is one.
fn exists(key: Bytes, version: Option<u64>) -> Compare {
    match version {
        Some(version) => has_version(key, i64::try_from(version.saturating_add(1)).unwrap_or(-1)),
        None => Compare { result: CompareResult::Greater.into(), ..has_version(key, 0) },
    }
}

impl From<PutRequest> for RequestOp {
    fn from(put: PutRequest) -> Self {
        Self { request: Some(Request::RequestPut(put)) }
    }
}
