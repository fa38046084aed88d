package backup

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Equal archive IDs do not prove that nodes share an archive, because a copied directory keeps its ID. Before
// backups are enabled, each live member therefore uploads a probe, an empty object with a random name, and the
// node that handles the request looks for the probes in its own archive. Later checks need no probes, because they
// can look for the last log object that each member says it has uploaded.

const (
	// probePrefix starts the name of a probe, and probeIDBytes random bytes in hexadecimal follow. A probe is
	// outside the cluster's folder, because restores take that folder for a sign that the cluster has backups.
	probePrefix  = "probe-"
	probeIDBytes = 16
	// probeTimeout limits the time for all probes together.
	probeTimeout        = 4 * time.Second
	maxConcurrentProbes = 16
)

// sameArchiveAdvice says what to do about nodes that use different archives.
const sameArchiveAdvice = "restart the nodes with one --archive that all of them share, " +
	"such as an S3 bucket or a directory on a shared file system"

// checkArchiveShared returns an error if a live member cannot write to the archive, or writes to another one
// than this node. A probe that runs out of time proves nothing, and is no error.
func (u *Uploader) checkArchiveShared(ctx context.Context) error {
	timeout := probeTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(store.WithFailFast(ctx), timeout)
	defer cancel()
	// This node goes first, so that it has noticed a replaced archive before it looks for its peers' probes.
	if err := u.probe(ctx, u.opts.Self); err != nil {
		return err
	}
	var probes errgroup.Group
	probes.SetLimit(maxConcurrentProbes)
	members := u.opts.Metadata.Snapshot().Members()
	errs := make([]error, len(members))
	for i, m := range members {
		if m.ID != u.opts.Self && u.opts.Members.Responsive(m.ID) {
			probes.Go(func() error { errs[i] = u.probe(ctx, m.ID); return nil })
		}
	}
	_ = probes.Wait() // the errors are in errs, so that the result does not depend on timing
	return cmp.Or(errs...)
}

// probe has a member write a probe, and looks for it in this node's archive.
func (u *Uploader) probe(ctx context.Context, member ring.NodeID) error {
	var id [probeIDBytes]byte
	if _, err := io.ReadFull(u.opts.Rand, id[:]); err != nil {
		return err
	}
	name, isSeparate := probePrefix+hex.EncodeToString(id[:]), false
	err := u.requestProbe(ctx, member, name)
	if f, ok := errors.AsType[*rpcerr.Fault](err); ok && f.Reason == pb.Reason_REASON_ARCHIVE && ctx.Err() == nil {
		return fmt.Errorf("node %s cannot write to the archive: %s", u.opts.Members.Name(member), f.Message)
	}
	if err == nil {
		isSeparate, err = u.collectProbe(ctx, name)
	}
	if err != nil { // for example, the probe has timed out
		u.opts.Log.Info("could not confirm that a node shares the archive; comparing archive IDs instead",
			"peer", u.opts.Members.Name(member), "error", err)
		isSeparate = u.usesOtherArchive(member)
	}
	if isSeparate {
		return fmt.Errorf("nodes %s and %s use different archives, from which nothing could be restored; %s",
			u.opts.Config.NodeName, u.opts.Members.Name(member), sameArchiveAdvice)
	}
	return nil
}

// requestProbe asks a member, which may be this node, to write a probe.
func (u *Uploader) requestProbe(ctx context.Context, member ring.NodeID, name string) error {
	if member == u.opts.Self {
		return u.writeProbe(ctx, name)
	}
	_, err := u.opts.Peers.CallBackground(ctx, member, &peerpb.PeerRequest{
		Body: &peerpb.PeerRequest_UploadObject{UploadObject: &peerpb.UploadObject{Name: name}},
	}, probeTimeout)
	return err
}

// isProbeName reports whether name has the form of a probe's name.
func isProbeName(name string) bool {
	text, ok := strings.CutPrefix(name, probePrefix)
	id, err := hex.DecodeString(text)
	return ok && err == nil && len(id) == probeIDBytes
}

// writeProbe writes a probe to this node's archive. It returns an RPC error.
func (u *Uploader) writeProbe(ctx context.Context, name string) error {
	ctx = store.WithFailFast(ctx)
	if opened := u.conn.cachedArchive.Load(); opened != nil {
		_ = u.conn.checkUnchanged(ctx, opened) // forgets a replaced archive; the upload reports a missing one
	}
	st, key, err := u.conn.open(ctx)
	if err == nil {
		err = history.WriteNote(ctx, st, key, u.opts.Rand, name, nil)
	}
	if err != nil {
		return RPCError(err)
	}
	return nil
}

// collectProbe looks for a probe in this node's archive, and tries to delete it.
func (u *Uploader) collectProbe(ctx context.Context, name string) (isMissing bool, err error) {
	st, _, err := u.conn.open(ctx)
	if err != nil {
		return false, err
	}
	object, err := st.Read(ctx, name, 0, 1)
	if errors.Is(err, store.ErrNotFound) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	_ = object.Close()       // only its existence matters
	_ = st.Delete(ctx, name) // the recommended bucket policy denies this, and all readers ignore a probe
	return false, nil
}
