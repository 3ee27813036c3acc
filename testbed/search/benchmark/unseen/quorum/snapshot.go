package main

import (
	"log"
	"path/filepath"
)

const (
	snapshotEntries = 60

	// A peer that lags by no more than this never needs a snapshot.
	trailingEntries = 20
)

type Snapshot struct {
	Position
	Config Config
	Store  Store
}

func (n *Node) snapshotIfDue() {
	if n.applied-n.snapshot.Index < snapshotEntries {
		return
	}

	n.snapshot = Snapshot{
		Position: n.log.position(n.applied),
		Config:   n.configAt(n.applied),
		Store:    n.store.clone(),
	}
	n.saveSnapshot(n.snapshot)
	n.log.compact(n.applied - trailingEntries)
}

func (n *Node) saveSnapshot(snapshot Snapshot) {
	saveFile(filepath.Join(n.dir, "snapshot"), snapshot)
}

func (n *Node) onInstallSnapshot(message Message) {
	n.follow(message.From)

	if snapshot := *message.Snapshot; snapshot.Index > n.commit {
		log.Printf("installs a snapshot up to entry %d", snapshot.Index)
		n.saveSnapshot(snapshot)
		n.restore(snapshot)
		n.log.compact(snapshot.Index)
	}
	n.send(message.From, Message{Kind: AppendReply, Accepted: true, Index: n.commit})
}

// restore continues from a durable snapshot.
func (n *Node) restore(snapshot Snapshot) {
	// A log that agrees with the snapshot stays, since we may have acknowledged its later entries.
	if !n.log.contains(snapshot.Position) {
		n.log.continueAfter(snapshot.Position)
	}

	n.snapshot = snapshot
	n.store = snapshot.Store.clone()
	n.commit = snapshot.Index
	n.applied = snapshot.Index
	n.config = n.configAt(n.log.last().Index)
}
