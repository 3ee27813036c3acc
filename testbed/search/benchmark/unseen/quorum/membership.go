package main

import "log"

// A standby that lacks more entries than this would stall the cluster as a voter.
const maxPromotionLag = 32

var firstVoters = Voters{1, 2, 3}

type Voters []int

// A Config takes effect as soon as its entry is in the log.
type Config struct {
	Index  int
	Voters Voters
}

func (voters Voters) has(id int) bool {
	return len(voters.without(id)) < len(voters)
}

func (voters Voters) without(id int) Voters {
	var others Voters
	for _, voter := range voters {
		if voter != id {
			others = append(others, voter)
		}
	}
	return others
}

func (n *Node) configAt(index int) Config {
	for ; index > n.snapshot.Index; index-- {
		if voters := n.log.entry(index).Voters; voters != nil {
			return Config{Index: index, Voters: voters}
		}
	}
	return n.snapshot.Config
}

// hasQuorum returns whether most voters agree. This node always does.
func (n *Node) hasQuorum(agrees func(*Peer) bool) bool {
	count := 0
	for _, voter := range n.config.Voters {
		if voter == n.id || agrees(n.peer(voter)) {
			count++
		}
	}
	return count > len(n.config.Voters)/2
}

// mayLead includes a node whose demotion is not committed: no other may have a log that can win.
func (n *Node) mayLead() bool {
	return n.config.Voters.has(n.id) || n.config.Index > n.commit
}

// replace takes the next step to pass a node's vote to a standby. The operator repeats it until it
// succeeds. The promotion comes first, so that the cluster can lose a node at any time.
func (n *Node) replace(leaving int) Reply {
	if n.role != Leader {
		return failure(unavailable, "not the leader")
	}

	// Quorums overlap only if the voters change by one at a time, also across terms.
	if n.config.Index > n.commit || !n.hasCommittedInTerm() {
		return failure(unavailable, "an earlier change may be under way")
	}

	voters := n.config.Voters
	if !voters.has(leaving) {
		return Reply{Type: "replace_ok"}
	}
	if len(voters) > len(firstVoters) {
		return n.proposeVoters(voters.without(leaving))
	}

	for _, peer := range n.peers {
		if !voters.has(peer.id) && n.commit-peer.match <= maxPromotionLag {
			return n.proposeVoters(append(Voters{peer.id}, voters...))
		}
	}
	return failure(unavailable, "no standby has caught up")
}

func (n *Node) proposeVoters(voters Voters) Reply {
	log.Printf("proposes the voters %v", voters)
	n.propose(Entry{Voters: voters})
	return failure(unknownOutcome, "the change is under way")
}
