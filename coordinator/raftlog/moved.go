package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
)

// The log has the addresses of all members, and all addresses may have changed while no node led:
// then no leader is there to write down the new ones. So a node that does not find a member at the
// address in the log tries the address that --members gives, and believes only a coordinator that
// answers by the member's id. The next leader writes down where each member is.

// errOther is the error of an address at which another coordinator answers than the one that was
// called.
var errOther = errors.New("another coordinator answers")

// book is where members were found that the log has elsewhere.
type book struct {
	mu    sync.Mutex
	moved map[string]move // by id
}

// move is where the log has a member, and where it answers.
type move struct{ from, to string }

// at is the address at which a member is, given the address that the log has.
func (b *book) at(id, logged string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if m := b.moved[id]; m.from == logged && m.to != "" {
		return m.to
	}
	return logged
}

// note writes down where a member is that the log has elsewhere; to is empty if it is not.
func (b *book) note(id, from, to string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.moved == nil {
		b.moved = map[string]move{}
	}
	b.moved[id] = move{from, to}
}

// way names a member and its address, for raft's connections to the member: Dial checks that the
// member itself answers. Addresses may have changed hands, and one vote must not be counted for two
// members.
func (t *transport) way(id raft.ServerID, logged raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(string(id) + "@" + t.book.at(string(id), string(logged)))
}

// who splits a way into id and address; id is empty for an address alone.
func who(way string) (id, address string) {
	at := strings.LastIndex(way, "@")
	return way[:max(at, 0)], way[at+1:]
}

// AppendEntriesPipeline implements raft.Transport, and declines; entries are still sent in batches. The library's pipeline deadlocks
// when a follower fails a request while two more are sent: that follower gets no more entries, and the leader cannot be closed.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	return t.NetworkTransport.AppendEntries(id, t.way(id, target), args, resp)
}

// InstallSnapshot implements raft.Transport.
func (t *transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return t.NetworkTransport.InstallSnapshot(id, t.way(id, target), args, resp, data)
}

// TimeoutNow implements raft.Transport.
func (t *transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.NetworkTransport.TimeoutNow(id, t.way(id, target), args, resp)
}

// seekMost is how many election timeouts are between two looks, at the most.
const seekMost = 30

// seek looks for members that have moved, until the node closes. A follower is found by its leader.
func (n *Node) seek() {
	wait, leader := n.config.ElectionTimeout, ""
	for {
		l := n.Leader().ID
		if l != leader {
			wait, leader = n.config.ElectionTimeout, l
		}
		if l == "" || l == n.config.ID {
			n.find()
			n.correct()
		}
		if !n.pause(wait) {
			return
		}
		if l != "" {
			wait = min(2*wait, seekMost*n.config.ElectionTimeout)
		}
	}
}

// find tries the addresses of --members for all members that the log has elsewhere. This node knows
// its own address.
func (n *Node) find() {
	logged, err := n.logged()
	if err != nil {
		return
	}
	given := map[string]string{}
	for _, s := range n.config.Bootstrap {
		given[s.ID] = s.Address
	}
	given[n.config.ID] = n.config.Address
	var asked sync.WaitGroup
	for _, m := range logged {
		to := given[m.ID]
		if to == "" || to == m.Address {
			continue
		}
		asked.Go(func() {
			if !n.hasMoved(m.ID, m.Address, to) {
				to = ""
			}
			n.transport.book.note(m.ID, m.Address, to)
		})
	}
	asked.Wait()
}

// hasMoved tells whether a member is at another address, and not where it was.
func (n *Node) hasMoved(id, from, to string) bool {
	if id == n.config.ID {
		return !n.leadsHere(n.layer.ctx, from)
	}
	return !n.layer.answersAs(n.layer.ctx, id, from) && n.layer.answersAs(n.layer.ctx, id, to)
}

// correct has the log say where members are, if this node leads.
func (n *Node) correct() {
	if _, leads := n.Leads(); !leads {
		return
	}
	logged, err := n.logged()
	if err != nil {
		return
	}
	for _, m := range logged {
		address := n.transport.book.at(m.ID, m.Address)
		if address == m.Address || !m.Voter {
			continue
		}
		if err := n.place(n.layer.ctx, Server{m.ID, address}); err != nil {
			n.config.Logger.Debug("a coordinator has moved, and the log does not say so yet", "id", m.ID, "from", m.Address, "to", address, "err", err)
			continue
		}
		n.config.Logger.Info("a coordinator has moved", "id", m.ID, "from", m.Address, "to", address)
	}
}

// leadsHere tells whether an address leads to this very process.
func (n *Node) leadsHere(ctx context.Context, address string) bool {
	before := n.layer.own.Load()
	return n.layer.answersAs(ctx, n.config.ID, address) && n.layer.own.Load() > before
}

// checkMove refuses another address for a member that still answers at the old one: the process at the
// other address has been given the member's id by mistake. One process may be reached at both
// addresses.
func (n *Node) checkMove(ctx context.Context, m Member, to string) error {
	same := false
	switch {
	case m.ID == n.config.ID:
		if same = n.leadsHere(ctx, to); same {
			return nil
		}
	case !n.layer.answersAs(ctx, m.ID, m.Address):
		return nil // it has left its old place
	default:
		heard, err := n.layer.leaderOf(to, askTimeout) // it hears this leader, which has called it
		same = err == nil && heard == n.config.ID
	}
	if same {
		return nil
	}
	return fmt.Errorf("add coordinator: %s is a member, and answers at %s; a new coordinator needs an id of its own. To move %s, end it first, and start it at %s with its folder",
		m.ID, m.Address, m.ID, to)
}

// place has the log say where a voter is.
func (n *Node) place(ctx context.Context, s Server) error {
	return translate(n.calls.wait(ctx, func() raft.Future {
		return n.raft.AddVoter(raft.ServerID(s.ID), raft.ServerAddress(s.Address), 0, changeTimeout)
	}))
}

// lostSight logs what to do while no node leads and the other members, or this one, are not where the
// log has them. It tells whether it has logged something.
func (n *Node) lostSight(logged []Member, answers int, leader string) bool {
	var others []string
	for _, m := range logged {
		if m.ID != n.config.ID {
			others = append(others, m.ID+"="+m.Address)
		} else if leader != "" && m.Address != n.config.Address {
			n.config.Logger.Warn(fmt.Sprintf("the others have this coordinator at another address, %s; say: skein coordinator add %s %s", m.Address, m.ID, n.config.Address))
			return true
		}
	}
	if answers > 0 || len(others) == 0 {
		return false
	}
	n.config.Logger.Warn("no other coordinator answers; if their addresses have changed, start all of them with --members that says where each is now",
		"remembered", strings.Join(others, ","))
	return true
}
