//! The scenario format. Each error is one line that names the file, the line and the allowed
//! values. Valid scenarios are the same after they are written and parsed again.

use std::assert_matches;
use std::time::Duration;

use kv::engine::EngineKind;
use sim::system::directed::steps;
use sim::system::{Settings, store};
use testbed::spec::scenario::suite::Suite;
use testbed::spec::scenario::{BitFlipTarget, DiskFault, End, Fault, MachineFault, Start};

fn refusal(text: &str) -> String {
    let error = store().parse("bad", "bad.toml", text).expect_err(text);
    let message = error.to_string();
    assert!(!message.contains('\n'), "one line: {message}");
    message
}

/// Text of a file with that fault, which begins on line 2.
fn with_fault(fault: &str) -> String {
    format!("name = \"x\"\n[[fault]]\n{fault}\n")
}

#[test]
fn invalid_toml_is_refused_with_its_line() {
    for (text, line) in
        [("this is no scenario", 1), ("name = \"x\"\n[cluster\n", 2), ("{\"name\": 1}", 1)]
    {
        let message = refusal(text);
        assert!(message.starts_with(&format!("bad.toml:{line}: ")), "{message}");
    }
}

#[test]
fn unknown_fields_are_refused_with_the_allowed_ones() {
    assert!(refusal("name = \"x\"\n\n[cluster]\nshard = 2\n").starts_with(
        "bad.toml:4: kv has no parameter `shard`; allowed: `shards`, `replication_factor`"
    ));
    assert_eq!(
        refusal("name = \"x\"\n[workload]\nmix = { get = 1, put = 1 }"),
        "bad.toml:3: unknown field `put`; allowed: `get`, `set`, `delete`, `cas`, `scan`"
    );
    assert!(refusal(&with_fault("at = \"1s\"\nkil = \"any\"")).starts_with(
        "bad.toml:4: unknown field `kil`; allowed: `at`, `when`, `after`, `point`, `start_by`, `until`"
    ));
    assert_eq!(refusal("[cluster]\nshards = 2\n"), "bad.toml:1: missing field `name`");
}

#[test]
fn values_of_the_wrong_type_are_refused() {
    assert_eq!(
        refusal("name = \"x\"\n[cluster]\nfencing = \"raft\"\n"),
        "bad.toml:3: kv has no variant \"raft\"; its variants are: epoch, none"
    );
    assert_eq!(
        refusal("name = \"x\"\n[workload]\nduration = \"30\"\n"),
        "bad.toml:3: \"30\" is invalid; write a duration such as \"30s\" (units: us, ms, s, m, h)"
    );
    assert_eq!(
        refusal("name = \"x\"\n[workload]\nduration = 30\n"),
        "bad.toml:3: invalid type: integer `30`, expected a duration such as \"30s\" (units: us, ms, s, m, h)"
    );
    assert_eq!(
        refusal("name = \"x\"\n[cluster]\nshards = \"two\"\n"),
        "bad.toml:3: shards is \"two\"; allowed: a value of the type integer, such as 2"
    );
    assert_eq!(
        refusal(&with_fault("at = \"1s\"\npause = 3")),
        "bad.toml:4: expected a target such as \"leader\", or a list of them"
    );
}

#[test]
fn invalid_cluster_is_refused() {
    let cluster = |lines: &str| refusal(&format!("name = \"x\"\n[cluster]\n{lines}\n"));
    assert_eq!(
        cluster("replication_factor = 3\nwrite_quorum = 4"),
        "bad.toml:4: write_quorum is 4 with replication_factor 3; allowed: 1 to 3"
    );
    assert_eq!(
        cluster("write_quorum = 2\nelection_quorum = 1"),
        "bad.toml:4: election_quorum is 1 with write_quorum 2 and replication_factor 3: an election could miss an \
         acknowledged write (Q + E must exceed N); allowed: 2 to 3"
    );
    assert_eq!(
        cluster("replication_factor = 0"),
        "bad.toml:3: replication_factor is 0; allowed: 1 to 15"
    );
    assert_eq!(cluster("shards = 0"), "bad.toml:3: shards is 0; allowed: 1 to 1024");
    assert_eq!(
        cluster("engine = \"leveldb\""),
        "bad.toml:3: engine is \"leveldb\"; allowed: memory, redb, sled, rocksdb"
    );
    assert_eq!(cluster("nodes = 5"), "bad.toml:3: nodes is 5; allowed: 6 to 1000");
    assert_eq!(
        cluster("session_timeout = \"10ms\""),
        "bad.toml:3: session_timeout is 10ms; allowed: 1s to 1m"
    );
}

#[test]
fn vacuous_workload_is_refused() {
    let workload = |line: &str| refusal(&format!("name = \"x\"\n[workload]\n{line}\n"));
    assert_eq!(
        workload("[[workload.script]]\nat = \"1s\"\nclient = 8\nget = \"k0\""),
        "bad.toml:5: client is 8; allowed: 0 to 7"
    );
    assert_eq!(workload("clients = 0"), "bad.toml:3: clients is 0; allowed: 1 to 1000");
    assert_eq!(
        workload("mix = { get = 1 }"),
        "bad.toml:3: mix is get 1, set 0, delete 0, cas 0, scan 0; allowed: get and set of 1 to 1000, the others of 0 to 1000 \
         (a run without reads or writes shows nothing)"
    );
    assert_eq!(
        workload("levels = {}"),
        "bad.toml:3: levels is lease 0, quorum 0, local 0, replica 0; allowed: shares of 0 to 1000, not all 0"
    );
    assert_eq!(
        workload("ops_per_second = 0.0"),
        "bad.toml:3: ops_per_second is 0; allowed: 0.0001 to 10000"
    );
    assert_eq!(workload("duration = \"0s\""), "bad.toml:3: duration is 0us; allowed: 1s to 1h");
}

#[test]
fn a_fault_has_one_start_one_kind_and_at_most_one_end() {
    assert_eq!(
        refusal(&with_fault("kill = \"any\"")),
        "bad.toml:2: a fault needs exactly one of at, when, after; it has none"
    );
    assert_eq!(
        refusal(&with_fault("at = \"1s\"\nafter = \"1 ok writes\"\nkill = \"any\"")),
        "bad.toml:2: a fault needs exactly one of at, when, after; it has at, after"
    );
    let kinds = "partition, network, power_loss, kill, restart, stop, pause, suspend, clone, clock, slow_disk, disk, slow_threads, reset, hold, session_loss, replace_member, drain, reshard, remove_member, admin, changed_record, deleted_registration, load, lost_disks, lost_machine, lost_records, slow_coordination";
    assert_eq!(
        refusal(&with_fault("at = \"1s\"")),
        format!("bad.toml:2: a fault needs exactly one of {kinds}; it has none")
    );
    assert_eq!(
        refusal(&with_fault("at = \"1s\"\nkill = \"any\"\npause = \"any\"")),
        format!("bad.toml:2: a fault needs exactly one of {kinds}; it has kill, pause")
    );
    assert_eq!(
        refusal(&with_fault("at = \"1s\"\nkill = \"any\"\nuntil = \"2s\"\nfor = \"1s\"")),
        "bad.toml:5: until and for cannot both be given; remove one"
    );
    assert_eq!(
        refusal(&with_fault("at = \"1s\"\nrestart = \"any\"\nfor = \"1s\"")),
        "bad.toml:5: for is not allowed for restart, which is instantaneous; remove it"
    );
}

#[test]
fn times_that_contradict_each_other_are_refused() {
    assert_eq!(
        refusal(&with_fault("at = \"5s\"\nkill = \"any\"\nuntil = \"4s\"")),
        "bad.toml:5: until (4s) is not after at (5s)"
    );
    assert_eq!(
        refusal(&with_fault("at = \"5s\"\nstart_by = \"5s\"\nkill = \"elector(0)\"")),
        "bad.toml:4: start_by (5s) is not after at (5s)"
    );
    assert_eq!(
        refusal(&with_fault("at = \"30s\"\nkill = \"any\"")),
        "bad.toml:3: at is not before the end of the workload (30s): the fault would never fire"
    );
    assert_eq!(
        refusal(&with_fault("at = \"5s\"\nkill = \"any\"\nuntil = \"31s\"")),
        "bad.toml:5: until (31s) is after the end of the workload (30s), when everything heals"
    );
    assert_eq!(
        refusal(&with_fault("when = \"writer(0) elected\"\nkill = \"any\"\nuntil = \"3s\"")),
        "bad.toml:5: until needs at; give the length of a fault that an event triggers with `for`"
    );
    assert_eq!(
        refusal(&with_fault("at = \"5s\"\nkill = \"any\"\nfor = \"0s\"")),
        "bad.toml:5: for is zero"
    );
}

#[test]
fn old_copy_with_an_impossible_age_is_refused() {
    let disk = |disk: &str, end: &str| {
        let disk = format!("disk = {{ node = \"any\", {disk} }}");
        refusal(&with_fault(&format!("at = \"5s\"\n{disk}\n{end}")))
    };
    assert_eq!(disk("fault = \"old-copy\", age = \"0s\"", ""), "bad.toml:4: age is zero");
    assert_eq!(
        disk("fault = \"replaced\", age = \"1s\"", ""),
        "bad.toml:4: age is only for old-copy, and this is replaced; remove it"
    );
    assert_eq!(
        disk("fault = \"old-copy\"", "until = \"7s\""),
        "bad.toml:4: age (2s) is too long: the copy is that old only at 7s or later, when the node has to be up again"
    );
    assert!(
        disk("fault = \"old-copy\", age = \"20s\"", "for = \"5s\"")
            .starts_with("bad.toml:4: age (20s) is too long")
    );
    assert!(
        refusal(&with_fault("at = \"1s\"\nsuspend = \"coordination\""))
            .starts_with("bad.toml:4: coordination is not a node, and this fault hits nodes only")
    );
}

#[test]
fn targets_and_triggers_that_cannot_exist_are_refused() {
    assert_eq!(
        refusal(&with_fault("at = \"1s\"\nkill = \"writer(7)\"")),
        "bad.toml:4: writer(7) cannot exist: the shards are 0 to 1"
    );
    assert!(refusal(&with_fault("at = \"1s\"\nkill = \"chief(0)\"")).starts_with(
        "bad.toml:4: unknown target \"chief(0)\"; allowed: writer(SHARD), replica(SHARD, INDEX)"
    ));
    assert!(
        refusal(&with_fault("at = \"1s\"\npartition = { isolate = \"chief(0)\" }"))
            .starts_with("bad.toml:4: unknown target \"chief(0)\"; allowed: writer(SHARD)")
    );
    assert!(
        refusal(&with_fault("at = \"1s\"\nstop = \"clients\""))
            .starts_with("bad.toml:4: clients is not a node, and this fault hits nodes only")
    );
    assert!(
        refusal(&with_fault("at = \"1s\"\nkill = []"))
            .starts_with("bad.toml:4: no target is named")
    );
    assert_eq!(
        refusal(&with_fault("when = \"writer(2) elected\"\nkill = \"any\"")),
        "bad.toml:3: writer(2) cannot exist: the shards are 0 to 1"
    );
    assert!(refusal(&with_fault("when = \"writer(0) dies\"\nkill = \"any\"")).starts_with(
        "bad.toml:3: unknown trigger \"writer(0) dies\"; allowed: \"writer(SHARD) elected\""
    ));
    assert!(
        refusal(&with_fault("after = \"many writes\"\nkill = \"any\""))
            .starts_with("bad.toml:3: unknown count \"many writes\"; allowed: \"N ok writes\"")
    );
}

#[test]
fn incomplete_partitions_and_link_conditions_are_refused() {
    let partition =
        |fields: &str| refusal(&with_fault(&format!("at = \"1s\"\npartition = {{ {fields} }}")));
    let allowed = "isolate (with or without from), split, one_way, bridge, ring";
    assert_eq!(
        partition(""),
        format!("bad.toml:4: partition needs exactly one of {allowed}; it has none")
    );
    assert_eq!(
        partition("from = \"any\""),
        format!("bad.toml:4: partition needs exactly one of {allowed}; it has from")
    );
    assert_eq!(
        partition("isolate = \"any\", bridge = \"any\""),
        format!("bad.toml:4: partition needs exactly one of {allowed}; it has isolate, bridge")
    );
    assert_eq!(
        partition("ring = \"shard(0)\""),
        "bad.toml:4: ring needs at least 4 nodes, or it cuts nothing; shard(0) is 3 here"
    );
    assert!(
        partition("ring = [\"all\", \"clients\"]").starts_with("bad.toml:4: clients is not a node")
    );
    assert!(
        partition("split = [[\"any\"]]").starts_with("bad.toml:4: split needs at least two groups")
    );
    assert_eq!(
        refusal(&with_fault("at = \"1s\"\nnetwork = { loss = 5.0 }")),
        "bad.toml:4: loss is 5.0; allowed: probabilities from 0.0 to 1.0"
    );
    assert!(
        refusal(&with_fault("at = \"1s\"\nnetwork = { from = \"all\" }"))
            .starts_with("bad.toml:4: network changes nothing")
    );
    assert!(
        refusal(&with_fault("at = \"1s\"\nclock = { node = \"any\" }"))
            .starts_with("bad.toml:4: clock changes nothing")
    );
}

#[test]
fn expectations_without_a_check_are_refused() {
    assert!(
        refusal("name = \"x\"\n[expect]\nlinear = \"holds\"\n")
            .starts_with("bad.toml:3: unknown check \"linear\"; the checks are no_lost_write")
    );
    assert_eq!(
        refusal("name = \"x\"\n[expect.none]\nno_lost_write = \"broken\"\n"),
        "bad.toml:3: no_lost_write cannot be expected to be \"broken\"; allowed: \"holds\", \"violated\", \"any\""
    );
}

/// One fault of every kind, with start and end.
const EVERYTHING: &str = r#"
name = "everything \"at\" once"
seed = 42

[cluster]
shards = 3
replication_factor = 5
write_quorum = 3
election_quorum = 4
fencing = "none"
engine = "redb"
segment_bytes = "4KiB"
checkpoint_bytes = "9000B"
log_retain_bytes = "0B"
nodes = 17
session_timeout = "2s"
lease_reads = false
vary_addresses = true

[workload]
clients = 3
keys = 5
value_bytes = "3KiB"
mix = { get = 1, set = 2 }
levels = { lease = 1, local = 2, replica = 3 }
duration = "90s"
ops_per_second = 12.5
deadline = "750ms"
min_ok = 7
recovery_timeout = "1m"
availability_timeout = "9s"

[[fault]]
at = "1s"
partition = { isolate = "writer(0)" }
until = "2s"

[[fault]]
at = "1s"
partition = { isolate = ["writer(0)", "clients"], from = "coordination" }

[[fault]]
when = "writer(2) rolled back"
partition = { split = [["writer(0)", "clients"], "minority(0)", ["any(1)"]] }
for = "1500ms"

[[fault]]
after = "10 ok operations"
partition = { one_way = { from = "writer(0)", to = ["replica(0, 3)"] } }

[[fault]]
at = "3s"
partition = { one_way = { from = "writer(0)" } }

[[fault]]
at = "3s"
partition = { bridge = "replica(0, 0)" }

[[fault]]
at = "3s"
start_by = "8s"
partition = { ring = ["elector(0)", "all"] }

[[fault]]
at = "4s"
network = { loss = 0.05, delay = "20ms", to = "all" }

[[fault]]
at = "5s"
power_loss = "majority(1)"

[[fault]]
at = "5s"
kill = "shard(2)"

[[fault]]
at = "6s"
restart = "node(17)"

[[fault]]
at = "7s"
pause = "any"
for = "1s"

[[fault]]
at = "8s"
session_loss = "writer(1)"

[[fault]]
at = "9s"
clock = { node = "all", offset = "2s", drift_ppm = -20000 }

[[fault]]
at = "9s"
slow_disk = { node = "writer(0)", delay = "50ms" }

[[fault]]
at = "9s"
disk = { node = ["writer(0)", "any"], fault = "failed-fsync" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "full" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "low-space" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "lost-writes" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "torn-tail" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "power-loss-in-checkpoint" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "power-loss-in-snapshot" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "bit-flip", where = "sealed" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "bit-flip", where = "tail" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "bit-flip", where = "engine" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "replaced" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "old-copy" }

[[fault]]
at = "9s"
disk = { node = "writer(0)", fault = "old-copy", age = "750ms" }
until = "10s"

[[fault]]
at = "9s"
suspend = ["writer(0)", "any"]
for = "1s"

[expect]
linearizable = "holds"
no-lost-write = "any"

[expect.none]
linearizable = "violated"
"#;

#[test]
fn scenario_round_trips_through_toml() {
    let mut files: Vec<_> = Suite::Kv.names().map(|name| store().find(name).unwrap()).collect();
    files.push(store().parse("everything", "everything.toml", EVERYTHING).unwrap());

    for file in files {
        let text = file.to_toml();
        let again = store().parse(&file.scenario.id, &file.scenario.source, &text).unwrap();
        assert_eq!(again, file, "{text}");
    }
}

#[test]
fn every_field_is_read() {
    let scenario = store().parse("everything", "everything.toml", EVERYTHING).unwrap().scenario;
    assert_eq!(scenario.seed, Some(42));
    assert_eq!(scenario.cluster.nodes, 17);
    assert_eq!(Settings::of(&scenario).config.election_quorum, 4);
    assert_eq!(scenario.workload.mix.delete, 0);
    assert_eq!(scenario.workload.min_ok(), 7);
    let timeout = scenario.workload.availability_timeout;
    assert_eq!(timeout, Duration::from_secs(9));
    assert_eq!(Settings::of(&scenario).engine, EngineKind::REDB);
    assert_eq!(Settings::of(&scenario).checkpoint_bytes, Some(9000));
    assert!(!Settings::of(&scenario).lease_reads);
    assert!(Settings::of(&scenario).vary_addresses);
    assert_eq!(scenario.workload.value_bytes, 3072);
    assert_eq!(scenario.faults.len(), 29);

    let disks = scenario.faults[15..28].iter().map(|fault| match &fault.fault {
        Fault::Disk { fault, .. } => *fault,
        other => panic!("{other:?}"),
    });
    let copy = DiskFault::OldCopy(Duration::from_millis(750));
    let flips = [BitFlipTarget::Tail, BitFlipTarget::Engine].map(DiskFault::BitFlip);
    let disks: Vec<_> = disks.collect();
    for fault in DiskFault::all().chain(flips).chain([copy]) {
        assert!(disks.contains(&fault), "{fault:?}");
    }

    assert_matches!(scenario.faults[28].fault, Fault::Machine(_, MachineFault::Suspend));
    assert_matches!(scenario.faults[0].start, Start::At(_));
    assert_matches!(scenario.faults[1].end, End::WithTheWorkload);
    assert_matches!(
        &scenario.faults[2].fault,
        Fault::Split(groups) if groups.len() == 3
    );
}

#[test]
fn random_section_is_validated() {
    let random = |fields: &str| refusal(&format!("name = \"x\"\nrandom = {{ {fields} }}\n"));
    assert_eq!(
        random("faults = 0, quiet_period = \"5s\""),
        "bad.toml:2: faults is 0; allowed: 1 to 100"
    );
    assert_eq!(
        random("faults = 3, quiet_period = \"26s\""),
        "bad.toml:2: quiet_period is 26s; allowed: at most 25s, so that there is time for faults"
    );

    let with_fault = "name = \"x\"\nrandom = { faults = 3, quiet_period = \"5s\" }\n[[fault]]\nat = \"1s\"\nkill = \"any\"\n";
    assert!(refusal(with_fault).starts_with("bad.toml:2: random generates the faults"));
}

#[test]
fn election_faults_need_several_members() {
    let alone = |fault: &str| {
        refusal(&format!("name = \"x\"\n[cluster]\nreplication_factor = 1\n[[fault]]\n{fault}\n"))
    };
    let why = "elector(0) cannot exist: with replication_factor 1 there is no election";
    assert_eq!(alone("at = \"1s\"\nkill = \"elector(0)\""), format!("bad.toml:6: {why}"));
    assert_eq!(
        alone("when = \"election(0) started\"\nkill = \"any\""),
        format!("bad.toml:5: {why}")
    );
}

/// Text of a file for a directed run with that step, which begins on line 4.
fn with_step(step: &str) -> String {
    format!("name = \"x\"\n[cluster]\nshards = 1\n[[step]]\n{step}\n")
}

#[test]
fn step_needs_one_event_and_an_existing_node() {
    for (step, why) in [
        ("", "a step needs exactly one of deliver, write,"),
        ("write = \"n1\"\ncrash = \"n2\"", "it has write, crash"),
        ("crash = \"n4\"", "allowed: \"n1\" to \"n3\""),
        ("deliver = \"letter\"", "allowed: prepare, prepared, refused,"),
        ("deliver = \"seal\"\nfrom = \"n1\"\nepoch = 2", "to is missing in this step"),
        ("lose_session = \"n1\"", "seen_by is missing in this step"),
        ("read = \"n1\"\nlevel = \"dirty\"", "allowed: lease, quorum, local, replica"),
    ] {
        let message = refusal(&with_step(step));
        assert!(message.contains(why), "{message}");
    }

    let with_fault = "[[step]]\nrefresh_record = \"n1\"\n[[fault]]\nat = \"1s\"\nkill = \"any\"\n";
    let message = refusal(&format!("name = \"x\"\n[cluster]\nshards = 1\n{with_fault}"));
    assert!(message.contains("remove the faults"), "{message}");
    let message = refusal("name = \"x\"\n[[step]]\nrefresh_record = \"n1\"\n");
    assert!(message.contains("one shard"), "{message}");
}

#[test]
fn directed_run_round_trips_through_toml() {
    let text = "write = \"n1\"\nhold_syncs = true\n[[step]]\ndeliver = \"prepare\"\nfrom = \"n1\"\nto = \"n2\"\nepoch = 1\n\
                after = 0\nupto = 1\ncommitted = 0\n[[step]]\nlose_session = \"n1\"\nseen_by = \"n3\"\nearly = true\n\
                [[step]]\nread = \"n3\"\nlevel = \"quorum\"\n[[step]]\nsync = \"n1\"\n[[step]]\nretry = \"n2\"\n";
    let scenario = store().parse("x", "x.toml", &with_step(text)).unwrap().scenario;
    assert_eq!((steps(&scenario).len(), scenario.workload.clients), (6, 2));
    let again = store().parse("x", "x.toml", &scenario.to_toml()).unwrap().scenario;
    assert_eq!(again, scenario);
}
