package metadata

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
)

// MergeRemote merges encoded cluster metadata received from a peer or through gossip, and reports
// whether the local copy changed.
//
// A node that has no cluster yet adopts the document only if the node is listed as a member, is
// staged or invited to join, must hand off data after an aborted join, or has Options.AutoJoin set.
// Otherwise MergeRemote returns ErrNotMember. Other errors include ErrMalformed, *ConflictError and store
// errors.
func (m *Manager) MergeRemote(ctx context.Context, doc []byte) (changed bool, err error) {
	if slices.Equal(doc, m.EncodedDocument()) {
		return false, nil
	}
	d, err := DecodeDocument(doc)
	if err != nil {
		return false, err
	}
	return m.mergeDocument(ctx, d)
}

// mergeDocument durably merges d into this node's cluster metadata; see MergeRemote for the rules.
func (m *Manager) mergeDocument(ctx context.Context, d *Document) (changed bool, err error) {
	return m.update(ctx, func(cur *Document) (*Document, error) {
		merged, err := Merge(cur, d)
		if err != nil {
			return nil, err
		}
		switch {
		case !d.Bootstrapped():
			return cur, nil // before bootstrap, node attributes spread only through gossip
		case !cur.Bootstrapped() && !d.HasMember(m.opts.ID) && !d.awaitsHandoff(m.opts.ID) && !m.opts.AutoJoin &&
			!d.hasStagedJoin(m.opts.ID, m.self.Name) && !hasIntent(d.wire, m.opts.ID, d.epoch.Number+1):
			m.observe(d)
			return nil, ErrNotMember
		}
		if err := m.checkRemoval(cur, merged); err != nil {
			return nil, err
		}
		return merged, errors.Join(m.checkClusterID(merged), m.checkFeatureLevel(merged))
	})
}

// SetSelf updates this node's attributes. It ignores self.ID and self.Generation, which the Manager
// maintains. SetSelf must be called before Bootstrap.
func (m *Manager) SetSelf(ctx context.Context, self NodeAttributes) error {
	release, err := workers.Acquire(ctx, m.stateLock)
	if err != nil {
		return err
	}
	self.ID = m.opts.ID
	m.self = self
	release()
	_, err = m.update(ctx, func(cur *Document) (*Document, error) { return cur, nil })
	return err
}

// Self returns this node's attributes with their current version number (Generation), for use in
// gossip.
func (m *Manager) Self() NodeAttributes { return m.Snapshot().Nodes[m.opts.ID] }

// update passes the current cluster metadata to the change callback, with stateLock held. It
// persists and publishes the result, and then notifies subscribers. The callback must not modify
// the document, but may return it to indicate that nothing changed.
func (m *Manager) update(ctx context.Context, change func(*Document) (*Document, error)) (changed bool, err error) {
	release, err := workers.Acquire(ctx, m.stateLock)
	if err != nil {
		return false, err
	}
	changed, err = m.updateLocked(change)
	release()
	if changed {
		m.notify()
	}
	return changed, err
}

func (m *Manager) updateLocked(change func(*Document) (*Document, error)) (changed bool, err error) {
	cur := m.current.Load().doc
	next, err := change(cur)
	if err != nil {
		return false, err
	}
	if next, err = m.withOwnAttributes(next); err != nil {
		return false, err
	}
	if next == cur {
		return false, nil
	}
	if m.opts.Data != nil && next.epoch != nil && (cur.epoch == nil || next.epoch.Number > cur.epoch.Number) {
		groups := newSnapshot(next, m.current.Load().snap, m.orphanBucketIDs).linearizableGroups()
		finish, err := m.opts.Data.PrepareEpochChange(cur.epoch, next.epoch, groups)
		if err != nil {
			return false, fmt.Errorf("failed to switch to ring epoch %d: %w", next.epoch.Number, err)
		}
		defer finish()
	}
	if err := m.recordOrphanBuckets(cur, next); err != nil {
		return false, err
	}
	if err := m.opts.Store.SetMeta(DocumentMetaKey, next.Bytes()); err != nil {
		return false, fmt.Errorf("failed to save cluster metadata: %w", err)
	}
	// Bind the data directory to the cluster only after the metadata is saved. If the process
	// crashes in between, Manager.load completes the binding at the next start.
	if next.Bootstrapped() && !cur.Bootstrapped() {
		if err := m.opts.Store.BindToCluster([16]byte(next.wire.GetClusterId()), m.opts.Cluster); err != nil {
			return false, fmt.Errorf("failed to assign the data directory to cluster %x: %w",
				next.wire.GetClusterId(), err)
		}
	}
	m.publish(next)
	return true, nil
}

// withOwnAttributes returns d with this node's current attributes. Each node is the only writer of
// its own attributes. If d has different attributes for this node, they are replaced, and their
// Generation is incremented so that the replacement wins merges. This happens, for example, after a
// disk rollback, when a peer sends back attributes that this node no longer remembers.
func (m *Manager) withOwnAttributes(d *Document) (*Document, error) {
	if m.self.Name == "" {
		return d, nil // SetSelf has not been called yet
	}
	key := hex.EncodeToString(m.opts.ID[:])
	existing := d.wire.GetNodes()[key]
	want := m.self
	want.Generation = existing.GetGeneration()
	if existing != nil && NodeAttributesFromProto(existing) == want {
		return d, nil
	}
	want.Generation++
	return d.withChange(func(w *peerpb.ClusterDocument) {
		w.Nodes = cloneMap(w.Nodes)
		w.Nodes[key] = want.Proto()
	})
}

// withChange returns a modified and validated copy of d. The change callback receives a shallow
// copy of d.wire, so it must replace maps rather than write to them. It must not modify the epoch;
// use withEpoch for that.
func (d *Document) withChange(change func(*peerpb.ClusterDocument)) (*Document, error) {
	w := shallowCopy(d.wire)
	change(w)
	if err := checkDocument(w, d.wire.GetBuckets()); err != nil {
		return nil, err
	}
	next := &Document{wire: w, epoch: d.epoch}
	return next, next.computeEncoding(d)
}

// withEntry returns a copy of the cluster metadata with bucket entry e merged in.
func (d *Document) withEntry(e *peerpb.BucketEntry) (*Document, error) {
	return d.withChange(func(w *peerpb.ClusterDocument) {
		name := e.GetBucket().GetName()
		w.Buckets = mergeEntries(w.GetBuckets(), map[string]*peerpb.BucketEntry{name: e})
	})
}

// publish makes d, which must already be persisted, visible through Snapshot. The caller must hold
// stateLock, unless m is still being constructed.
func (m *Manager) publish(d *Document) {
	prev := m.current.Load()
	var snap *Snapshot
	if prev != nil {
		snap = prev.snap
	}
	m.current.Store(&publishedState{doc: d, snap: newSnapshot(d, snap, m.orphanBucketIDs)})
	if d.Bootstrapped() && (prev == nil || !prev.doc.Bootstrapped()) {
		close(m.bootstrapped)
	}
}

// notify runs the callbacks registered with OnChange.
func (m *Manager) notify() {
	m.subscribers.Lock()
	list := slices.Clone(m.subscribers.list)
	m.subscribers.Unlock()
	for _, f := range list {
		f()
	}
}

// saveMessage persists msg under name. A nil msg clears the record.
func (m *Manager) saveMessage(name string, msg proto.Message) error {
	var raw []byte
	if msg != nil && msg.ProtoReflect().IsValid() {
		var err error
		if raw, err = proto.Marshal(msg); err != nil {
			return fmt.Errorf("failed to encode %q: %w", name, err)
		}
	}
	if err := m.opts.Store.SetMeta(name, raw); err != nil {
		return fmt.Errorf("failed to save %q: %w", name, err)
	}
	return nil
}
