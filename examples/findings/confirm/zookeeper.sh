# Shared by the scripts beside it, which must have a network of their own. Configures three servers
# on the disk of disk.sh.
source "$(dirname "$0")/disk.sh"
ip link set lo up
export CLASSPATH=/usr/share/java/slf4j-simple.jar:/usr/share/java/zookeeper.jar
server=(java org.apache.zookeeper.server.quorum.QuorumPeerMain)

# Prints the role of a server, and fails if it has none yet.
role() { { echo srvr >&3 && grep Mode: <&3; } 3<> "/dev/tcp/127.0.0.1/218$1"; } 2> /dev/null

create() {
    java org.apache.zookeeper.ZooKeeperMain -server 127.0.0.1 create "$1" 2>&1 | grep Created
}

for id in 1 2 3; do
    mkdir disk/$id
    echo $id > disk/$id/myid
    printf '%s\n' "dataDir=$PWD/disk/$id" clientPort=218$id initLimit=10 syncLimit=5 \
        admin.enableServer=false > $id.cfg
    for peer in 1 2 3; do echo server.$peer=127.0.0.1:288$peer:388$peer; done >> $id.cfg
done
sync -f disk
