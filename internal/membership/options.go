package membership

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"time"

	"github.com/hashicorp/memberlist"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/ring"
)

// Gossip timing. In a five-node cluster within one datacenter or several nearby ones, a crashed
// node is detected in two to four seconds.
const (
	// Every probeInterval, this node pings one peer (a SWIM probe). If no ack arrives within
	// probeTimeout, it asks other nodes to ping that peer.
	probeInterval, probeTimeout = 500 * time.Millisecond, 250 * time.Millisecond
	// suspicionMult scales the time that a suspected node has to prove that it is alive. That time
	// is at least suspicionMult * max(1, log10(nodes)) * probeInterval.
	suspicionMult = 3
	// gossipInterval is the interval between gossip rounds, and pushPullInterval between full state
	// syncs with a random peer.
	gossipInterval, pushPullInterval = 200 * time.Millisecond, 10 * time.Second
	// streamTimeout is the timeout for opening a TCP connection to a peer. It is also the timeout
	// for a full state sync with a peer.
	streamTimeout = 3 * time.Second
)

// LocalNode supplies the metadata that this node gossips.
type LocalNode interface {
	// GossipMeta is called at startup and after ScheduleMetaUpdate. The result must contain the
	// node's ID and encode to at most 512 bytes.
	GossipMeta() *peerpb.GossipMeta
}

// Roster is the local node's record of its cluster's members.
type Roster interface {
	// StoredGossipAddrs returns the addresses of previously known peers.
	StoredGossipAddrs() []string
	// ValidatePeer returns an error if a node must be rejected, for example because it has another
	// cluster's ID or uses another node's name. ValidatePeer runs under memberlist's lock, so it
	// must not block or call Membership.
	ValidatePeer(*peerpb.GossipMeta) error
}

// acceptAllRoster knows no peers and accepts all nodes.
type acceptAllRoster struct{}

func (acceptAllRoster) StoredGossipAddrs() []string           { return nil }
func (acceptAllRoster) ValidatePeer(*peerpb.GossipMeta) error { return nil }

// Options configure a Membership.
type Options struct {
	// ID is the local node's ID. Required.
	ID ring.NodeID
	// Local supplies the local node's metadata. Required.
	Local LocalNode
	// Cluster is the cluster name. Gossip from clusters with other names is rejected. Required.
	Cluster string

	// AdvertiseAddr is the host:port that peers dial. A host name is resolved once. If empty, the
	// address of Transport is used.
	AdvertiseAddr string
	// Transport carries gossip; see Listen. Required. Membership.Close shuts the transport down. If
	// New fails, it also shuts the transport down, except when the options are invalid or
	// AdvertiseAddr cannot be resolved.
	Transport memberlist.Transport

	// TLS provides TLS for streams; if nil, they use plaintext. Packets are encrypted with the
	// keys passed to UseKeys.
	TLS *tlsconn.Layer
	// DropPacketsUntilKeys drops all packets until the first call to UseKeys.
	DropPacketsUntilKeys bool

	// Seeds lists seed addresses as host:port; names are resolved on every attempt. Membership
	// retries missing seeds and stored peers indefinitely.
	Seeds []string
	// Roster lists stored peers and validates nodes. If nil, all nodes are accepted.
	Roster Roster
	// TooOld reports whether a peer's release is too old for this node; see Node.TooOld. It may be nil.
	TooOld func(*peerpb.GossipMeta) bool

	// Table receives the state of peers. If nil, a new table is used.
	Table *Table
	// Detector, if non-nil, is notified when gossip sees a node come up, fail or leave.
	Detector *Detector
	Logger   *slog.Logger     // if nil, logs are discarded
	Rand     *rand.Rand       // rejoin jitter; must not be shared; if nil, randomly seeded
	Now      func() time.Time // if nil, time.Now
}

// EnsureDefaults returns o with defaults set for zero fields.
func (o Options) EnsureDefaults() Options {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Rand == nil {
		o.Rand = rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
	}
	if o.Table == nil {
		o.Table = NewTable()
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Roster == nil {
		o.Roster = acceptAllRoster{}
	}
	return o
}

// maxClusterNameBytes keeps the label on each gossip message (labelPrefix plus the cluster name)
// within the 255 bytes that memberlist allows.
const maxClusterNameBytes = 200

// Validate checks the options, before anything is started.
func (o Options) Validate() error {
	if o.ID.IsZero() {
		return errors.New("membership: no node id")
	}
	if o.Cluster == "" || len(o.Cluster) > maxClusterNameBytes {
		return fmt.Errorf("membership: the cluster name must be 1 to %d bytes, got %d",
			maxClusterNameBytes, len(o.Cluster))
	}
	if o.Local == nil {
		return errors.New("membership: no metadata")
	}
	if _, err := fitMetaToSizeLimit(o.ID, o.Local.GossipMeta()); err != nil {
		return err
	}
	if o.Transport == nil {
		return errors.New("membership: no transport")
	}
	return nil
}

// MetaTooLongError indicates that a node's names or addresses are too long for its gossip metadata.
type MetaTooLongError struct {
	// Size is the worst-case encoded size and Limit the maximum, both in bytes.
	Size, Limit int
}

func (e *MetaTooLongError) Error() string {
	return fmt.Sprintf(
		"the node's name, zone and addresses need %d bytes of gossip metadata (maximum %d); shorten them",
		e.Size, e.Limit)
}

// fitMetaToSizeLimit validates meta and returns the metadata to gossip. If meta is too large, it
// drops the API's address, so that only clients that know the node use it. Next, it drops the host from
// the HTTP address. If that is not enough, it also drops the supported feature level (the Knows field).
// Peers can find the last two in the cluster metadata.
//
// Dropping these fields lets a node start whenever its name, zone and other addresses fit.
func fitMetaToSizeLimit(id ring.NodeID, meta *peerpb.GossipMeta) (*peerpb.GossipMeta, error) {
	err := checkMeta(id, meta)
	if _, long := errors.AsType[*MetaTooLongError](err); long && meta.GetApiAddr() != "" {
		meta = proto.CloneOf(meta)
		meta.ApiAddr, meta.ApiTlsName = "", ""
		err = checkMeta(id, meta)
	}
	if _, long := errors.AsType[*MetaTooLongError](err); long {
		if _, port, splitErr := net.SplitHostPort(meta.GetAttributes().GetHttpAddr()); splitErr == nil {
			meta = proto.CloneOf(meta)
			meta.Attributes.HttpAddr = ":" + port
			err = checkMeta(id, meta)
		}
	}
	if _, long := errors.AsType[*MetaTooLongError](err); long && meta.GetAttributes().GetKnows() > 0 {
		meta = proto.CloneOf(meta)
		meta.Attributes.Knows = 0
		err = checkMeta(id, meta)
	}
	return meta, err
}

// checkMeta checks that meta belongs to node id and can never outgrow memberlist's size limit. It
// measures the worst case, in which the cluster ID is set and all counters have their maximum
// values. Oversized metadata is thus rejected at startup, not while the node is running.
func checkMeta(id ring.NodeID, meta *peerpb.GossipMeta) error {
	if string(meta.GetAttributes().GetId()) != string(id[:]) {
		return fmt.Errorf("membership: the metadata is for node %x instead of node %s",
			meta.GetAttributes().GetId(), id)
	}
	worst := proto.CloneOf(meta)
	worst.ClusterId = make([]byte, 16)
	worst.Epoch, worst.Document = ^uint64(0), ^uint64(0)
	worst.Attributes.Generation = ^uint64(0)
	worst.Ready, worst.Leaving = true, true
	worst.StorageFailed = false // never set together with Ready, and encodes to the same size
	if n := proto.Size(worst); n > memberlist.MetaMaxSize {
		return &MetaTooLongError{Size: n, Limit: memberlist.MetaMaxSize}
	}
	return nil
}
