//! Keeps etcd's history short. By default etcd keeps every revision, and refuses all writes once
//! its database has 2 GiB. The lease writes of six nodes would reach that within days.

use std::time::Duration;

use kv::coordination::CoordinationError;

use crate::Etcd;
use crate::member::{Failure, Member};
use crate::proto::{CompactionRequest, RangeRequest};

/// Number of revisions that a compaction keeps: more than an hour of six nodes, in about 100 MB.
pub(crate) const REVISIONS_KEPT: i64 = 100_000;

/// Time between two compactions by a session.
const INTERVAL: Duration = Duration::from_secs(300);

/// Compacts now and then. The revisions count for all users of etcd.
pub(crate) async fn keep_short(service: &Etcd, member: &Member) -> ! {
    loop {
        // Any other error means that another node was first, or that the next attempt may succeed.
        if let Err(failure) = compact(service, member).await
            && failure.error() == CoordinationError::Forbidden
        {
            service.warn(
                "this user may not compact etcd's history, which grows with each lease write; \
                 run etcd with --auto-compaction-retention=1h"
                    .to_owned(),
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn compact(service: &Etcd, member: &Member) -> Result<(), Failure> {
    let any = RangeRequest { key: service.keys.of("cluster"), ..RangeRequest::default() };
    let header = member.keys().range(member.request(any)).await?.into_inner().header;

    let revision = header.unwrap_or_default().revision - service.revisions_kept;
    if revision > 0 {
        member.keys().compact(member.request(CompactionRequest { revision })).await?;
    }
    Ok(())
}
