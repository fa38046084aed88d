package metadata

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// Reusing the name of a dropped bucket
//
// A drop needs only a majority. The nodes that miss it keep serving the old bucket, and delete it when
// they return. If the name had been reused by then, they would delete acknowledged writes that were meant
// for the new bucket.
//
// A replica that has stored the drop rejects the old bucket's ID. Once all nodes but one have stored it,
// no request that needs two replicas can succeed in the old bucket, so the name is safe to reuse.

// maxUnawareNodes is the number of nodes that may lack a drop when its name is reused. It cannot depend on
// the bucket's W: requests override W, fallbacks count toward it, and a stale node may have an older one.
const maxUnawareNodes = 1

// UnconfirmedDropError reports that a name cannot be reused yet, because several nodes may still serve
// the dropped bucket that had it. Nothing was created.
type UnconfirmedDropError struct {
	Bucket string
	Silent []string // the sorted names of the nodes that did not confirm the drop
	// Required and Confirmed count the nodes that must confirm the drop, and those that did.
	Required, Confirmed int
}

func (e *UnconfirmedDropError) Error() string {
	return fmt.Sprintf("bucket %q: the name cannot be reused yet, because nodes %s have not confirmed that the "+
		"previous bucket was dropped, and would lose writes to the new one; wait for them, remove them "+
		"(starling cluster remove) or choose another name; if they are stopped, an administrator can create "+
		"an empty bucket with starling bucket create --stopped %s",
		e.Bucket, strings.Join(e.Silent, ", "), strings.Join(e.Silent, ","))
}

// confirmDrop sends a dropped entry to the other nodes, and returns nil as soon as its name may be reused.
// The nodes named in stopped need not respond. It returns errSuperseded if the entry turns out to have been
// replaced or purged, and an *UnconfirmedDropError if too many nodes are silent.
func (c *Catalog) confirmDrop(ctx context.Context, dropped *peerpb.BucketEntry, stopped []string) error {
	snap, name := c.meta.Snapshot(), dropped.GetBucket().GetName()
	silent := slices.DeleteFunc(snap.ServingPeers(c.meta.opts.ID),
		func(id ring.NodeID) bool { return slices.Contains(stopped, snap.NodeName(id)) })
	if len(silent) <= maxUnawareNodes {
		return nil
	}
	numNodes := len(silent) + 1
	isSuperseded := func() bool { return c.entry(name).GetGeneration() != dropped.GetGeneration() }
	waitCtx, cancel := context.WithTimeout(ctx, ConfirmationTimeout(ctx, callTimeout))
	defer cancel()
	// The only error is the end of waitCtx, after which the remaining nodes count as silent.
	_ = c.broadcast(waitCtx, c.liveNodes(silent), c.newEntryPusher(dropped, snap.Epoch.Number), func(a pushResult) bool {
		// A node replies only after it has persisted the entry.
		if a.err == nil && c.mergeReply(ctx, a.reply) == nil {
			silent = withoutNode(silent, a.from)
		}
		return len(silent) <= maxUnawareNodes || isSuperseded()
	})
	switch {
	case isSuperseded():
		return errSuperseded
	case len(silent) <= maxUnawareNodes:
		return nil
	}
	return &UnconfirmedDropError{
		Bucket: name, Silent: snap.SortedNames(silent), Required: numNodes - maxUnawareNodes, Confirmed: numNodes - len(silent),
	}
}

// mergeReply merges the entry or the cluster metadata with which a node has answered a pushed entry.
func (c *Catalog) mergeReply(ctx context.Context, reply *peerpb.PushStateReply) error {
	if e := reply.GetEntry(); e != nil {
		if compareEntries(e, c.entry(e.GetBucket().GetName())) <= 0 {
			return nil
		}
		return c.mergeEntry(ctx, e)
	}
	_, err := c.meta.MergeRemote(ctx, reply.GetDocument())
	return err
}

// checkStoppedNodes rejects a request that declares an unknown node to be stopped.
func (s *Snapshot) checkStoppedNodes(bucket string, stopped []string) error {
	known := s.SortedNames(s.DataHolders())
	for _, name := range stopped {
		if s.Bootstrapped() && !slices.Contains(known, name) {
			return &InvalidSettingError{bucket, "the list of stopped nodes",
				fmt.Sprintf("contains %.80q, which is not a node of the cluster; see starling status", name)}
		}
	}
	return nil
}
