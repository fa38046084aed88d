package console

import (
	"context"
	"fmt"
	"hash/fnv"
	"net/http"
	"time"

	"github.com/starling-db/starling/client"
)

// cacheTTL is how long cluster-wide results are cached for all viewers. A change in any node's
// state invalidates them earlier.
const cacheTTL = 10 * time.Second

// cache caches the result of a cluster-wide query. One request refreshes it while the others wait.
type cache[T any] struct {
	lock              chan struct{} // a cancelable lock that guards the other fields
	value             T
	cachedAt          time.Time
	statusFingerprint uint64 // hash of the cluster state when value was cached
}

func newCache[T any]() cache[T] { return cache[T]{lock: make(chan struct{}, 1)} }

// get returns the cached value. It calls load first if the value has expired or was cached under a
// different fingerprint of the cluster state.
func (k *cache[T]) get(
	ctx context.Context, now time.Time, state uint64, load func(context.Context) (T, error),
) (zero T, err error) {
	select {
	case k.lock <- struct{}{}:
		defer func() { <-k.lock }()
	case <-ctx.Done():
		return zero, ctx.Err()
	}
	if !k.cachedAt.IsZero() && k.statusFingerprint == state && now.Sub(k.cachedAt) < cacheTTL {
		return k.value, nil
	}
	value, err := load(ctx)
	if err != nil {
		return zero, err
	}
	k.value, k.cachedAt, k.statusFingerprint = value, now, state
	return value, nil
}

// clusterStatus returns the cluster status, with the nodes sorted by name. Liveness is the local
// node's current view, while the fields that other nodes report may be cached for a few seconds.
// The cache is shared by all users. That is safe because clusterStatus first makes an uncached
// local Status call, which fails if the user lacks the permission.
func (c *console) clusterStatus(ctx context.Context) (*client.Status, error) {
	s, err := c.clusterStatusSeenByThisNode(ctx)
	if err != nil {
		return nil, err
	}
	all, err := c.statusCache.get(ctx, c.Now(), statusFingerprint(s),
		func(ctx context.Context) (*client.Status, error) {
			return c.Cluster.Status(ctx)
		})
	if err != nil {
		return s, nil //nolint:nilerr // fall back to the local view
	}
	if s.PartitionHealth != nil && s.PartitionHealth.Unavailable == 0 {
		s.PartitionHealth = all.PartitionHealth // it includes the other nodes that are still streaming
	}
	byID := make(map[client.NodeID]*client.NodeStatus, len(all.Nodes))
	for i := range all.Nodes {
		byID[all.Nodes[i].ID] = &all.Nodes[i]
	}
	for i, local := range s.Nodes {
		reported := byID[local.ID]
		if reported == nil {
			continue
		}
		n := *reported
		n.Liveness, n.Ready, n.Member, n.Silent = local.Liveness, local.Ready, local.Member, local.Silent
		n.Latency = local.Latency
		s.Nodes[i] = n
	}
	return s, nil
}

// localStatus returns the local node's view of the cluster, or nil on error. Pages that do not
// display the status still store it in pageLayout.Status, which makes them refresh automatically.
// Callers have already checked the user's permissions.
func (c *console) localStatus(ctx context.Context) *client.Status {
	s, err := c.clusterStatusSeenByThisNode(ctx)
	if err != nil {
		return nil
	}
	return s
}

// clusterStatusSeenByThisNode returns the local node's view of the cluster, with the nodes sorted by name.
func (c *console) clusterStatusSeenByThisNode(ctx context.Context) (*client.Status, error) {
	s, err := c.Cluster.Status(ctx, client.LocalOnly())
	if err != nil {
		return nil, err
	}
	s.Nodes = sortedByName(s.Nodes, func(n client.NodeStatus) string { return n.Name })
	return s, nil
}

// statusFingerprint returns a hash of s that changes whenever the ring, a node's state or a setting of
// self-healing changes.
func statusFingerprint(s *client.Status) uint64 {
	h := fnv.New64a()
	fmt.Fprintln(h, s.Epoch, len(s.ClusterID))
	if healing := s.SelfHealing; healing != nil {
		fmt.Fprintln(h, healing.State, healing.Delay, healing.SuspendedUntil.Unix())
	}
	for i := range s.Nodes {
		n := &s.Nodes[i]
		_, _ = h.Write(n.ID[:])
		_, _ = h.Write([]byte{byte(n.Liveness), boolToByte(n.Ready), boolToByte(n.Member), boolToByte(n.Reason != "")})
	}
	return h.Sum64()
}

func boolToByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// serveStatusFingerprint serves the hash of the cluster state. Open pages poll it every second and
// refresh when it changes.
func (c *console) serveStatusFingerprint(w http.ResponseWriter, r *http.Request) {
	s, err := c.clusterStatusSeenByThisNode(r.Context())
	if err != nil {
		http.Error(w, errorMessage(err), http.StatusForbidden)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintf(w, "%x", statusFingerprint(s))
}
