package transport

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

// errProcessReplaced closes a stream to a process whose node ID another process has taken over, or whose
// release has turned out to be too old.
var errProcessReplaced = errors.New("another process now serves as this peer, or its release is too old")

const (
	// assumedUptime is the uptime of a process whose release does not report one. Such a process is
	// older than a node that is starting, and newer than one that has been serving.
	assumedUptime = 10 * time.Second
	// maxUptime keeps a reported uptime from overflowing.
	maxUptime = 100 * 365 * 24 * time.Hour
)

// process is one run of a node, from its start to its exit.
type process struct {
	node NodeID
	name string
	id   uint64
	// addr is the address of the process's peer port, or empty if it is unknown. source is the remote
	// address of a connection that the process opened, or empty.
	addr, source string
	// started is a reading of the local monotonic clock, so clock skew does not affect it.
	started time.Time
	// met is the time of the handshake that described the process.
	met time.Time
	// featureLevel is 0 if the handshake had none.
	featureLevel uint32
}

// processOf returns the process that has just sent h.
func processOf(h *peerpb.Hello, addr string) process {
	uptime := assumedUptime
	if h.UptimeMs > 0 {
		uptime = time.Duration(min(h.UptimeMs, uint64(maxUptime.Milliseconds()))) * time.Millisecond
	}
	now := time.Now()
	return process{
		node: NodeID(h.NodeId), name: h.Name, id: h.Process, addr: addr, started: now.Add(-uptime), met: now,
		featureLevel: h.FeatureLevel,
	}
}

func (p process) uptimeMillis() uint64 { return uint64(max(time.Since(p.started).Milliseconds(), 1)) }

// A Duplicate describes two processes that ran with one node ID at the same time.
type Duplicate struct {
	Name string
	// Addr is the peer address of the newer process, and OriginalAddr that of the older one. If the
	// newer process advertises no address of its own, Addr is the source of its connection.
	Addr, OriginalAddr string
	At                 time.Time
}

// ProcessObserver connects Processes to the rest of the node. Its methods must not block.
type ProcessObserver interface {
	// OnDuplicate is called when an older process with this node's ID proves to be running.
	OnDuplicate(originalAddr string)
	// Gone reports whether gossip has established that a node no longer runs at a peer address.
	Gone(node NodeID, addr string) bool
}

// Processes ensures that all open streams with a peer belong to one process. A node's votes and
// acknowledgments are promises about one disk, and a copy of the node would not keep them. Of two
// processes with one node ID, the older is admitted for as long as it answers. Processes is safe for
// concurrent use.
type Processes struct {
	self  process // only addr and started are set
	local ProcessObserver

	mu            sync.Mutex
	byNode        map[NodeID]*admittedProcess // an entry exists only while it has streams
	lastDuplicate Duplicate
}

// admittedProcess is a peer's process with the functions that close its streams.
type admittedProcess struct {
	process
	streams map[*func()]struct{}
}

// closeStreams requires Processes.mu.
func (p *admittedProcess) closeStreams() {
	for closeStream := range p.streams {
		(*closeStream)()
	}
}

// NewProcesses returns the Processes of a node that is starting, and whose peer port is at addr.
func NewProcesses(addr string, local ProcessObserver) *Processes {
	return &Processes{
		self: process{addr: addr, started: time.Now()}, local: local, byNode: make(map[NodeID]*admittedProcess),
	}
}

// LastDuplicate returns the duplicate that this node refused most recently.
func (ps *Processes) LastDuplicate() (d Duplicate, found bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.lastDuplicate, !ps.lastDuplicate.At.IsZero()
}

// admit registers a new stream with p. The caller must call release when the stream ends.
// closeStream is called, under a lock, if another process replaces p, and by Pool.RecheckRelease.
//
// A process that exits closes its connections, so an ordinary restart does not wait. admit blocks for
// a probe only if streams with another process of the node are still open.
func (o *Options) admit(ctx context.Context, p process, closeStream func()) (release func(), refused *HelloRefusedError) {
	var loser process
	for {
		release, rival := o.Processes.register(p, closeStream, loser)
		if release != nil {
			// The check follows the registration, so that a concurrent RecheckRelease cannot miss the stream.
			if refused := o.checkRelease(p); refused != nil {
				release()
				return nil, refused
			}
			return release, nil
		}
		if refused := o.arbitrate(ctx, p, rival); refused != nil {
			return nil, refused
		}
		loser = rival
	}
}

func (o *Options) checkRelease(p process) *HelloRefusedError {
	if o.Releases == nil {
		return nil
	}
	if err := o.Releases.CheckPeer(p.node, p.featureLevel); err != nil {
		return &HelloRefusedError{Reason: reasonOldRelease, Message: err.Error()}
	}
	return nil
}

// RecheckRelease closes the streams with a node, in both directions, if Options.Releases now refuses it.
func (p *Pool) RecheckRelease(node NodeID) {
	ps := p.opts.Processes
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if admitted := ps.byNode[node]; admitted != nil && p.opts.checkRelease(admitted.process) != nil {
		admitted.closeStreams()
	}
}

// arbitrate decides between p and the admitted process of the same node. It returns nil if p wins.
//
// The processes' uptimes decide which is older, because a cloned machine may have a wrong clock. A process is
// told to stop only if a probe proves that both are running at once.
func (o *Options) arbitrate(ctx context.Context, p, admitted process) *HelloRefusedError {
	if p.started.Before(admitted.started) {
		if o.answers(ctx, p) {
			return nil // the admitted process learns that it is a duplicate when it reconnects
		}
		return &HelloRefusedError{
			Reason: reasonReplaced, Message: fmt.Sprintf("a newer process at %s serves as node %s", admitted.addr, p.name),
		}
	}
	// A probe of a vanished host takes until its timeout, so gossip's verdict is used if there is one.
	// That verdict is outdated if the admitted process has connected since p started.
	gone := admitted.met.Before(p.started) && o.Processes.local.Gone(p.node, admitted.addr)
	if gone || !o.answers(ctx, admitted) {
		return nil
	}
	d := o.Processes.recordDuplicate(p, admitted)
	return &HelloRefusedError{
		Reason: reasonDuplicateNode, originalAddr: d.OriginalAddr,
		Message: fmt.Sprintf("the process at %s is a copy of node %s, which is running at %s", d.Addr, d.Name, d.OriginalAddr),
	}
}

// register adds a stream with p. If a process other than p and loser is admitted, it returns that
// process instead.
func (ps *Processes) register(p process, closeStream func(), loser process) (release func(), rival process) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	admitted := ps.byNode[p.node]
	if admitted != nil && admitted.id != p.id {
		if admitted.process != loser {
			return nil, admitted.process
		}
		admitted.closeStreams()
		admitted = nil
	}
	if admitted == nil {
		admitted = &admittedProcess{process: p, streams: make(map[*func()]struct{})}
		ps.byNode[p.node] = admitted
	}
	if admitted.addr == "" {
		admitted.addr = p.addr
	}
	admitted.streams[&closeStream] = struct{}{}
	return func() { ps.unregister(admitted, &closeStream) }, process{}
}

func (ps *Processes) unregister(p *admittedProcess, closeStream *func()) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(p.streams, closeStream)
	if len(p.streams) == 0 && ps.byNode[p.node] == p {
		delete(ps.byNode, p.node)
	}
}

func (ps *Processes) recordDuplicate(newer, older process) Duplicate {
	d := Duplicate{Name: newer.name, Addr: newer.addr, OriginalAddr: older.addr, At: time.Now()}
	if older.name != "" {
		d.Name = older.name
	}
	if newer.source != "" && (newer.addr == "" || newer.addr == older.addr) {
		d.Addr = newer.source
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.lastDuplicate = d
	return d
}

// meet is called after a handshake with another process that has this node's ID. The handshake proves
// that both were running at once.
func (ps *Processes) meet(other process) {
	if other.started.Before(ps.self.started) {
		ps.local.OnDuplicate(other.addr)
		return
	}
	ps.recordDuplicate(other, ps.self)
}
