package main

import (
	"fmt"
	"log"
	"os"
	"path/filepath"
)

// The sizes are small, so that short tests with few keys compact, and send several chunks.
const (
	snapshotEntries = 50
	trailingEntries = 10 // stay in the log for followers that are a little behind
	chunkBytes      = 128
	chunkTicks      = 10
)

// A Snapshot is a State as one record.
type Snapshot struct {
	index int
	term  int
	data  []byte
}

// A Transfer keeps to its snapshot, even if the leader takes a newer one.
type Transfer struct {
	Snapshot
	sent int // bytes
	age  int // ticks since the last chunk
}

// Incoming is the part of a snapshot that a follower has received.
type Incoming struct {
	leaderTerm int
	index      int
	data       []byte
}

func (n *Node) snapshotPath() string {
	return filepath.Join(n.dir, fmt.Sprintf("%016d.snap", n.snapshot.index))
}

// snapshotFiles has the newest last.
func (n *Node) snapshotFiles() []string {
	paths, err := filepath.Glob(filepath.Join(n.dir, "*.snap"))
	must(err)
	return paths
}

func (n *Node) removeOldSnapshots() {
	paths := n.snapshotFiles()
	for _, path := range paths[:len(paths)-1] {
		must(os.Remove(path))
	}
}

func (n *Node) compact() {
	if n.state.Index < n.snapshot.index+snapshotEntries {
		return
	}
	n.snapshot = Snapshot{index: n.state.Index, term: n.state.Term, data: encodeRecord(n.state)}
	writeAtomically(n.snapshotPath(), n.snapshot.data)

	base := n.log.at(n.state.Index - trailingEntries)
	n.log.rebase(base.Index, base.Term)
	n.removeOldSnapshots()
	log.Printf("took snapshot %d", n.snapshot.index)
}

func (n *Node) restore(data []byte) {
	var state State
	if decodeRecord(data, &state) == 0 {
		panic("the snapshot is damaged")
	}

	n.state = state
	n.snapshot = Snapshot{index: state.Index, term: state.Term, data: data}
	n.log.commitTo(state.Index)
}

func (n *Node) loadSnapshot() {
	if paths := n.snapshotFiles(); len(paths) > 0 {
		data, err := os.ReadFile(paths[len(paths)-1])
		must(err)
		n.restore(data)
	}
	if n.log.base() > n.state.Index {
		panic("entries are missing between the snapshot and the log")
	}

	// A crash has interrupted an installation.
	if !n.log.has(n.state.Index, n.state.Term) {
		n.log.rebase(n.state.Index, n.state.Term)
	}
}

func (n *Node) startTransfer(peer *Peer) {
	log.Printf("sending snapshot %d to node %d", n.snapshot.index, peer.id)
	peer.transfer = &Transfer{Snapshot: n.snapshot}
	n.sendChunk(peer)
}

func (n *Node) sendChunk(peer *Peer) {
	transfer := peer.transfer
	end := min(transfer.sent+chunkBytes, len(transfer.data))
	n.send(peer.id, Message{
		Kind:    msgChunk,
		Index:   transfer.index,
		LogTerm: transfer.term,
		Offset:  transfer.sent,
		Data:    transfer.data[transfer.sent:end],
		IsLast:  end == len(transfer.data),
	})

	transfer.sent = end
	transfer.age = 0
}

func (n *Node) onChunkStored(peer *Peer, m Message) {
	if peer.transfer != nil && m.Index == peer.transfer.index && m.Offset == peer.transfer.sent {
		n.sendChunk(peer)
	}
}

// expireTransfers gives up on silent followers. Their next rejection starts a new transfer.
func (n *Node) expireTransfers() {
	for _, peer := range n.peers {
		if peer.transfer == nil {
			continue
		}

		peer.transfer.age++
		if peer.transfer.age > chunkTicks {
			peer.transfer = nil
		}
	}
}

func (n *Node) onChunk(m Message) {
	// A late snapshot must not replace entries that this node has acknowledged since.
	if m.Index <= n.log.Commit || n.log.has(m.Index, m.LogTerm) {
		n.send(m.From, Message{Kind: msgAccepted, Index: m.Index})
		return
	}

	if m.Offset == 0 {
		n.incoming = &Incoming{leaderTerm: m.Term, index: m.Index}
	}
	part := n.incoming
	isSame := part != nil && part.leaderTerm == m.Term && part.index == m.Index
	if !isSame || m.Offset != len(part.data) {
		return
	}

	part.data = append(part.data, m.Data...)
	if !m.IsLast {
		n.send(m.From, Message{Kind: msgChunkStored, Index: m.Index, Offset: len(part.data)})
		return
	}

	n.incoming = nil
	n.install(part.data)
	n.send(m.From, Message{Kind: msgAccepted, Index: m.Index})
}

func (n *Node) install(data []byte) {
	// The term on the disk must not be older than that of the snapshot.
	n.log.sync()
	n.restore(data)

	// The log can go only when its replacement is durable.
	writeAtomically(n.snapshotPath(), data)
	n.log.rebase(n.snapshot.index, n.snapshot.term)
	n.removeOldSnapshots()

	n.refreshMembers()
	log.Printf("installed snapshot %d", n.snapshot.index)
}
