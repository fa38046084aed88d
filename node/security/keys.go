package security

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/security/keyring"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// keyRefreshInterval is how often a node reevaluates which shared keys are in effect.
	keyRefreshInterval = time.Second
	// contextKeyGracePeriod is how long a client's causal context stays valid after the key that
	// signed it has been replaced.
	contextKeyGracePeriod = time.Hour
	// keysMissingMetaKey is the storage metadata key of keyDistribution.keysLastMissingAt, the last time
	// that a member lacked the shared keys. The value is written at most once per
	// keysMissingSaveInterval.
	keysMissingMetaKey      = "access/apart"
	keysMissingSaveInterval = time.Minute
)

// Gossip encrypts gossip with the shared keys.
type Gossip interface {
	UseKeys(keyring.Ring, membership.KeyPolicy)
}

// Keys puts the secret keys that all nodes share into effect: they encrypt gossip and sign the
// causal contexts that clients receive.
type Keys struct {
	opts            Options
	access          *Access
	distribution    keyDistribution                 // whether all members have the keys
	sharedKeySealer atomic.Pointer[causal.Sealer]   // signs causal contexts; nil until updateSealer has run
	fallbackSealer  atomic.Pointer[clusterIDSealer] // used while sharedKeySealer is nil
}

// OpenKeys returns the node's Keys and restores keyDistribution.keysLastMissingAt from storage. It does
// not load the shared keys themselves: access holds them, as part of the access list.
func OpenKeys(access *Access) (*Keys, error) {
	k := &Keys{opts: access.opts, access: access}
	raw, err := k.opts.Store.Meta(keysMissingMetaKey)
	if err != nil {
		return nil, err
	}
	if len(raw) == 8 {
		k.distribution.keysLastMissingAt = time.UnixMilli(int64(binary.BigEndian.Uint64(raw)))
	}
	return k, nil
}

// keyDistribution tracks whether all members have the cluster's shared keys. While a cluster migrates to
// or from TLS, some members lack them. All nodes then also accept unencrypted gossip, and causal
// contexts that are signed with the cluster ID instead of a shared key.
type keyDistribution struct {
	mu sync.Mutex
	// keysMissingSince is the start of the current period in which some member lacks the keys, or
	// zero if there is none. keysLastMissingAt is the last time a member lacked them, or zero if
	// none ever did. lastSaved is the persisted value of keysLastMissingAt.
	keysMissingSince, keysLastMissingAt, lastSaved time.Time
}

// Run calls ActivateSharedKeys periodically until ctx is canceled.
func (k *Keys) Run(ctx context.Context, gossip Gossip) {
	for {
		if err := k.ActivateSharedKeys(ctx, gossip); err != nil {
			retrylog.Warn(k.opts.Log, "failed to apply the cluster's shared keys", "error", err)
		}
		if !workers.Sleep(ctx, keyRefreshInterval) {
			return
		}
	}
}

// ActivateSharedKeys puts the shared keys into effect for encrypting gossip and signing causal
// contexts, provided that all members have them. It also creates the cluster's first key, once all
// members are known to support key sharing.
func (k *Keys) ActivateSharedKeys(ctx context.Context, gossip Gossip) error {
	missing, unshared := k.memberWithoutKeys()
	keys, now := k.access.manager.Keys(), k.opts.Now()
	since, last, save := k.distribution.record(unshared, now)
	// Use the shared keys to encrypt and sign (seal) if no member lacks them. If one does, other
	// nodes take up to PropagationDelay to find out, and keep using the keys until then. This node
	// keeps using them for the same period.
	seal := !unshared || now.Sub(since) < keyring.PropagationDelay
	gossip.UseKeys(keys, membership.KeyPolicy{
		Encrypt: seal, SendKeysToPeers: k.opts.PeersAuthenticated,
		AllNodesShareKeys: !unshared, LastNodeWithoutKeysAt: last,
	})
	if k.opts.View.Snapshot().Bootstrapped() {
		k.updateSealer(keys, now, seal, !unshared && now.Sub(last) > contextKeyGracePeriod)
	}
	if save && len(keys) > 0 {
		return k.opts.Store.SetMeta(keysMissingMetaKey, binary.BigEndian.AppendUint64(nil, uint64(last.UnixMilli())))
	}
	if len(keys) > 0 || missing != "" || !k.shouldCreateFirstKey() {
		return nil
	}
	k.access.SyncFromPeer(ctx) // another node may have created a key and then stopped
	if err := k.access.manager.RotateKeys(now, k.opts.Rand); !errors.Is(err, auth.ErrRotationInProgress) {
		return err
	}
	return nil
}

// record notes whether some member currently lacks the keys, and returns the updated
// keysMissingSince and keysLastMissingAt. If save is true, the caller should persist the latter.
func (s *keyDistribution) record(unshared bool, now time.Time) (since, last time.Time, save bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !unshared {
		s.keysMissingSince = time.Time{}
		return s.keysMissingSince, s.keysLastMissingAt, false
	}
	if s.keysMissingSince.IsZero() {
		s.keysMissingSince = now
	}
	if s.keysLastMissingAt = now; now.Sub(s.lastSaved).Abs() >= keysMissingSaveInterval {
		s.lastSaved, save = now, true
	}
	return s.keysMissingSince, s.keysLastMissingAt, save
}

// memberWithoutKeys returns the name of a member that may lack the shared keys, or "" if all
// members are known to have them. unshared is true only if some member definitely lacks them.
func (k *Keys) memberWithoutKeys() (missing string, unshared bool) {
	if !k.opts.PeersAuthenticated {
		return k.opts.Config.Name, true
	}
	for _, m := range k.opts.View.Snapshot().Members() {
		if m.ID == k.opts.View.Self() {
			continue
		}
		shares, known := k.access.syncer.ServesAccessList(m.ID)
		if !shares {
			missing = k.opts.View.Name(m.ID)
		}
		unshared = unshared || known && !shares
	}
	return missing, unshared
}

// shouldCreateFirstKey reports whether this node should create the cluster's first shared key. The
// node must be the live member with the lowest ID. It must also be ready and have a confirmed clock.
func (k *Keys) shouldCreateFirstKey() bool {
	self := k.opts.View.Self()
	if !k.opts.View.Snapshot().IsMember(self) || k.opts.Status.NotReadyReason() != "" || !k.opts.Status.ClockConfirmed() {
		return false
	}
	for id := range k.opts.View.LivePeers() {
		if bytes.Compare(id[:], self[:]) < 0 {
			return false
		}
	}
	return true
}

// RotateKeys creates a new shared key. It returns the time at which the key takes effect, and the
// time from which gossip encrypted with the old key is rejected.
func (k *Keys) RotateKeys() (activeAt, oldRejectedAt time.Time, err error) {
	if missing, _ := k.memberWithoutKeys(); missing != "" {
		return activeAt, oldRejectedAt, &rpcerr.Fault{
			Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_RING_CHANGE,
			Message: fmt.Sprintf("node %s does not have the cluster's shared keys; "+
				"start all nodes with --certs and without --tls accept", missing),
		}
	}
	now := k.opts.Now()
	if err := k.access.manager.RotateKeys(now, k.opts.Rand); err != nil {
		return activeAt, oldRejectedAt, err
	}
	activeAt = now.Add(keyring.PropagationDelay)
	return activeAt, activeAt.Add(membership.KeyGracePeriod), nil
}

// updateSealer rebuilds the causal.Sealer, which signs and verifies the causal contexts handed to
// clients. If seal is true and a shared key is active, that key signs new contexts. Otherwise the
// cluster ID serves as the signing secret.
//
// Once a shared key signs new contexts, those signed with the cluster ID are rejected if two
// conditions hold: keysOnly is true, and the oldest key has been active for contextKeyGracePeriod.
func (k *Keys) updateSealer(keys keyring.Ring, now time.Time, seal, keysOnly bool) {
	id := k.opts.View.Snapshot().ClusterID
	var secrets [][]byte
	if key, used := keys.Active(now); used && seal {
		secrets = append(secrets, key.Derive("contexts"))
	} else {
		secrets = append(secrets, id[:])
	}
	for _, key := range keys.AcceptedKeys(now, contextKeyGracePeriod) {
		secrets = append(secrets, key.Derive("contexts"))
	}
	if !keysOnly || !keys.KeyRequired(now, contextKeyGracePeriod) {
		secrets = append(secrets, id[:])
	}
	s := causal.NewSealer(secrets...)
	k.sharedKeySealer.Store(&s)
}

// Sealer returns the causal.Sealer that authenticates the causal contexts handed to clients.
func (k *Keys) Sealer() *causal.Sealer {
	if s := k.sharedKeySealer.Load(); s != nil {
		return s
	}
	id := k.opts.View.Snapshot().ClusterID
	if s := k.fallbackSealer.Load(); s != nil && s.id == id {
		return &s.Sealer
	}
	s := &clusterIDSealer{id, causal.NewSealer(id[:])}
	k.fallbackSealer.Store(s)
	return &s.Sealer
}

// clusterIDSealer caches a causal.Sealer that signs contexts with the cluster ID. It is used until
// updateSealer has run for the first time.
type clusterIDSealer struct {
	id [16]byte
	causal.Sealer
}
