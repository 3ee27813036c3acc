//! `kv` works where it reaches only one node, under another address than the cluster uses, as on
//! the host of containers.

use std::process::Command;

use crate::support::served::{Served, kv};

/// The cluster has a network of its own. The test's Unix socket leads to its second node.
const SCRIPT: &str = r#"
ip link set lo up
python3 -c "$RELAY" unix relay.sock 7002 &
exec "$KV" cluster --shards 2 --data data"#;

/// Passes the connections of a TCP port to a Unix socket, or the reverse.
const RELAY: &str = r"
import asyncio, sys
side, path, port = sys.argv[1:]
async def copy(source, target):
    while data := await source.read(65536):
        target.write(data)
    target.close()
async def serve(reader, writer):
    far = asyncio.open_connection('127.0.0.1', port) if side == 'unix' else asyncio.open_unix_connection(path)
    far_reader, far_writer = await far
    await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer), return_exceptions=True)
async def main():
    server = await (asyncio.start_unix_server(serve, path) if side == 'unix' else asyncio.start_server(serve, '127.0.0.1', port))
    print('listening', flush=True)
    await server.serve_forever()
asyncio.run(main())";

/// Runs in another network of its own, where nothing listens on the cluster's addresses.
const COMMANDS: &str = r#"
ip link set lo up
mkfifo listening
python3 -c "$RELAY" tcp relay.sock 9000 > listening &
trap "kill $!" EXIT
read -r _ < listening
kv() { "$KV" "$@" --node 127.0.0.1:9000; }
for key in a b c d e f; do kv set $key $key$key > /dev/null; done
kv get a; echo
kv get e --level replica; echo
kv set a other --if-absent 2> /dev/null || echo exit $?
kv scan | sort | tr -d '\n'; echo
kv info | grep -c ' ok '
kv info --digest > /dev/null
kv admin hand-over --to 6
kv backup create saved > /dev/null
kv get b; echo"#;

#[test]
#[ignore = "needs user namespaces"]
fn commands_fall_back_on_forwarding() {
    let dir = tempfile::tempdir().unwrap();
    let isolated = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-ec", script]).current_dir(&dir);
        command.env("KV", kv().get_program()).env("RELAY", RELAY);
        command
    };

    let cluster = Served::run(&mut isolated(SCRIPT));
    let (mut is_up, mut listens) = (false, false);
    while !(is_up && listens) {
        let line = cluster.says();
        is_up |= line.starts_with("the cluster is up");
        listens |= line == "listening";
    }

    let output = isolated(COMMANDS).output().unwrap();
    let expected = "aa\nee\nexit 1\nabcdef\n6\ndone: n6 is the writer of shard s1\nbb\n";
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
}
