package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// A proxy is a member that uploads an object to the archive on behalf of another node, the sender.
// The sender passes the object's header to the proxy in an UploadObject request. While that request
// is pending, the proxy reads the blocks from the sender and streams them to the archive. The proxy
// encrypts the object, so the sender needs neither the archive's address nor its key. It needs only
// the archive's ID; see archive_identity.go.

const (
	// maxProxyChunkBytes bounds the data in a ReadObject reply.
	maxProxyChunkBytes = 4 << 20
	// maxProxiedUploads is how many objects a node uploads for other nodes at once.
	maxProxiedUploads = 4
	// proxyUploadTimeout is only a backstop. The sender cancels an upload that makes no progress.
	proxyUploadTimeout = 24 * time.Hour
	// proxyChunkTimeout is how long a sender may take to read a chunk.
	proxyChunkTimeout = 30 * time.Second
)

// proxyTransfers holds the objects that this node has asked peers (proxies) to upload on its
// behalf. The proxies fetch the data with ReadObject requests.
type proxyTransfers struct {
	mu         sync.Mutex
	numStarted uint64                         // transfers started by this process; used to number them
	objects    map[transferID]plaintextObject // one per pending UploadObject request
}

// transferID identifies one request to a peer (the proxy) to upload an object for this node.
type transferID struct {
	proxy  ring.NodeID
	number uint64 // assigned by this node; the proxy sends it back in ReadObject requests
}

// add makes an object readable by a proxy until remove is called. It returns the transfer number by
// which the proxy requests the data. The numbers start at this process's random ID, so after a
// restart an old number cannot refer to a different object.
func (t *proxyTransfers) add(proxy ring.NodeID, process uint64, o plaintextObject) (number uint64, remove func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.objects == nil {
		t.objects = make(map[transferID]plaintextObject)
	}
	t.numStarted++
	id := transferID{proxy, process + t.numStarted}
	t.objects[id] = o
	return id.number, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.objects, id)
	}
}

func (t *proxyTransfers) find(id transferID) (plaintextObject, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o, ok := t.objects[id]
	return o, ok
}

// putViaProxy asks a proxy to upload an object, and returns nil once the object is in the archive.
func (u *Uploader) putViaProxy(ctx context.Context, proxy ring.NodeID, o plaintextObject) error {
	number, remove := u.transfers.add(proxy, u.opts.Store.ProcessID(), o)
	defer remove()
	req := &peerpb.UploadObject{
		Name: o.name, About: o.header, Transfer: number, ArchiveId: []byte(u.expectedArchiveID()),
	}
	for _, n := range o.blockSizes {
		req.BlockSizes = append(req.BlockSizes, uint32(n))
	}
	reply, err := u.opts.Peers.CallBackground(ctx, proxy, &peerpb.PeerRequest{
		Body: &peerpb.PeerRequest_UploadObject{UploadObject: req},
	}, proxyUploadTimeout)
	if f, ok := errors.AsType[*rpcerr.Fault](err); ok && f.Code == codes.AlreadyExists {
		return fmt.Errorf("node %s failed to write %s: %w", u.opts.Members.Name(proxy), o.name, history.ErrNameTaken)
	}
	if err == nil && reply.GetUploadObject() == nil {
		return rpcerr.MalformedReply(u.opts.Members.Name(proxy), "an invalid reply to an upload request")
	}
	return err
}

// ReadObject returns the next chunk of an object that this node has asked the caller to upload.
func (u *Uploader) ReadObject(from ring.NodeID, req *peerpb.ReadObject) (*peerpb.ReadObjectReply, error) {
	o, ok := u.transfers.find(transferID{from, req.GetTransfer()})
	if !ok {
		return nil, rpcerr.NotReady("node %s has canceled the upload", u.opts.Config.NodeName)
	}
	total := uint64(o.blockBytes())
	if req.GetOffset() >= total {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "offset %d is outside an object of %d bytes",
			req.GetOffset(), total)
	}
	data := make([]byte, min(maxProxyChunkBytes, total-req.GetOffset()))
	if n, err := o.blocks.ReadAt(data, int64(req.GetOffset())); n < len(data) {
		return nil, fmt.Errorf("failed to read %s: %w", o.name, err)
	}
	return &peerpb.ReadObjectReply{Data: data}, nil
}

// UploadObject uploads an object for another node. It never passes the object on to a third node.
// It refuses at once if this node's own uploads are failing or stalled, or if the two nodes use
// different archives. A probe is exempt, because its purpose is to find that out (see checkArchiveShared).
func (u *Uploader) UploadObject(ctx context.Context, from ring.NodeID, req *peerpb.UploadObject) error {
	if isProbeName(req.GetName()) {
		return u.writeProbe(ctx, req.GetName())
	}
	o, err := proxiedObject(from, req)
	if err != nil {
		return err
	}
	var healthy bool
	u.routing.withLock(func() { healthy = u.routing.directUploadHealthy })
	if !healthy {
		return rpcerr.NotReady("node %s cannot upload to the archive either", u.opts.Config.NodeName)
	}
	// This node has uploaded successfully, so it knows its archive's ID unless the marker is cold.
	if id := u.conn.currentIdentity().idFor(u.opts.Config.ArchiveLocation); id == "" || string(req.GetArchiveId()) != id {
		return rpcerr.NotReady("node %s cannot confirm that it uses the same archive as node %s",
			u.opts.Config.NodeName, u.opts.Members.Name(from))
	}
	select {
	case u.proxySem <- struct{}{}:
		defer func() { <-u.proxySem }()
	default:
		return rpcerr.NotReady("node %s is already uploading %d objects for other nodes", u.opts.Config.NodeName,
			maxProxiedUploads)
	}
	o.blocks = &remoteBlockReader{ctx: ctx, peers: u.opts.Peers, sender: from, transferNumber: req.GetTransfer()}
	if err = u.putDirect(ctx, o); errors.Is(err, history.ErrNameTaken) {
		return &rpcerr.Fault{Code: codes.AlreadyExists, Reason: pb.Reason_REASON_INVALID_ARGUMENT, Message: err.Error()}
	}
	return err
}

// proxiedObject validates an upload request. A node may use a proxy only for the cluster metadata
// and for its own log objects and full backups.
func proxiedObject(from ring.NodeID, req *peerpb.UploadObject) (plaintextObject, error) {
	o := plaintextObject{name: req.GetName(), header: req.GetAbout()}
	name, ok := archive.ParseName(o.name)
	if _, document := archive.ParseMetadataName(o.name); !document && (!ok || name.Node != from) {
		return o, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%s is not an object of the requesting node",
			rpcerr.QuoteTruncated(o.name))
	}
	for _, n := range req.GetBlockSizes() {
		if n > maxObjectBytes {
			return o, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "a block has %d bytes (maximum %d)",
				n, maxObjectBytes)
		}
		o.blockSizes = append(o.blockSizes, int(n))
	}
	return o, nil
}

// remoteBlockReader fetches an object's blocks from the node that asked this node to upload the
// object. It caches the last chunk. It is not safe for concurrent use.
type remoteBlockReader struct {
	ctx            context.Context
	peers          Peers
	sender         ring.NodeID // the node that has the object's data
	transferNumber uint64      // number by which the sender identifies the object

	chunkOffset int64  // offset of chunk within the object's block data
	chunk       []byte // the most recently fetched data
}

// ReadAt implements io.ReaderAt.
func (r *remoteBlockReader) ReadAt(p []byte, offset int64) (n int, err error) {
	for n < len(p) {
		at := offset + int64(n)
		if at < r.chunkOffset || at >= r.chunkOffset+int64(len(r.chunk)) {
			r.chunkOffset = at
			if r.chunk, err = r.fetch(at); len(r.chunk) == 0 {
				return n, errors.Join(err, io.ErrUnexpectedEOF)
			}
		}
		n += copy(p[n:], r.chunk[at-r.chunkOffset:])
	}
	return n, nil
}

// fetch requests the chunk that starts at offset.
func (r *remoteBlockReader) fetch(offset int64) ([]byte, error) {
	read := &peerpb.ReadObject{Transfer: r.transferNumber, Offset: uint64(offset)}
	reply, err := r.peers.CallBackground(r.ctx, r.sender,
		&peerpb.PeerRequest{Body: &peerpb.PeerRequest_ReadObject{ReadObject: read}}, proxyChunkTimeout)
	return reply.GetReadObject().GetData(), err
}
