// Package security applies a node's security settings. Access authenticates and authorizes clients
// and replicates the access list, Keys puts the cluster's shared keys into effect, and
// ExposurePolicy determines which connections are accepted without TLS. The formats and algorithms
// are in the packages under internal/security.
package security

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	mathrand "math/rand/v2"
	"runtime"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/node/clockguard"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/heartbeat"
	"github.com/starling-db/starling/node/peers"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// peerSyncTimeout is how long SyncFromPeer waits for each peer.
const peerSyncTimeout = 2 * time.Second

// revocationExpiryInterval is how often a node drops the revocations of expired tokens.
const revocationExpiryInterval = 10 * time.Second

// Options holds the dependencies of Access and Keys.
type Options struct {
	Config config.Config
	// PeersAuthenticated is true if peer connections require TLS. Only then does the node exchange
	// users, permissions and the cluster's secret keys with its peers.
	PeersAuthenticated bool
	Store              *storage.Store
	ClockGuard         *clockguard.Guard
	View               *cluster.View
	Status             *cluster.ServingStatus
	Buckets            *cluster.BucketResolver
	Peers              *peers.Peers
	Prober             *heartbeat.Prober
	// BackgroundWG tracks the goroutines that notify peers of access list changes. They exit when
	// ShutdownCtx is canceled.
	BackgroundWG *sync.WaitGroup
	ShutdownCtx  context.Context
	Now          func() time.Time
	Rand         io.Reader
	Log          *slog.Logger
}

// Access holds the access list (users and permissions) and keeps it in sync with the peers.
type Access struct {
	opts          Options
	manager       *auth.Manager
	authenticator *auth.Authenticator // verifies passwords
	syncer        *auth.Syncer        // fetches the access lists of peers
}

// OpenAccess loads the access list.
func OpenAccess(o Options) (_ *Access, err error) {
	a := &Access{opts: o}
	a.manager, err = auth.Open(auth.Options{
		Self: o.View.Self(), Store: o.Store, Clock: o.ClockGuard, Buckets: a, OnChange: a.notifyChange,
	})
	if err != nil {
		return nil, err
	}
	a.authenticator = auth.NewAuthenticator(a.manager, runtime.GOMAXPROCS(0), o.Now, o.Rand)
	a.syncer = auth.NewSyncer(auth.SyncerOptions{
		Manager: a.manager, Peers: a, Log: o.Log,
		Rand: mathrand.New(mathrand.NewPCG(o.Store.ProcessID(), 1)),
	})
	return a, nil
}

// Manager returns the local copy of the access list.
func (a *Access) Manager() *auth.Manager { return a.manager }

// Run fetches and merges the access list of each peer whose list has a different hash than the
// local one, until ctx is canceled.
func (a *Access) Run(ctx context.Context) { a.syncer.Run(ctx) }

// EncodeForPeer returns the encoded access list to send to a peer. It returns nil if peer
// connections are not authenticated, because anyone could then request the list.
func (a *Access) EncodeForPeer() []byte {
	if !a.opts.PeersAuthenticated {
		return nil
	}
	return a.manager.EncodedDocument()
}

// VerifyToken returns the user that a token authenticates.
func (a *Access) VerifyToken(token string) (string, error) {
	// Without TLS between nodes, the access list is not replicated, so this node would not learn
	// that a token was revoked.
	if !a.opts.PeersAuthenticated {
		return "", errRequiresPeerTLS("tokens")
	}
	return a.manager.VerifyToken(token, a.opts.Now())
}

// LookUpAccessKey returns the access key with the given ID, or the reason that it is invalid.
func (a *Access) LookUpAccessKey(id string) (auth.AccessKey, error) {
	if !a.opts.PeersAuthenticated { // as in VerifyToken, this node would not learn of revocations
		return auth.AccessKey{}, errRequiresPeerTLS("access keys")
	}
	return a.manager.LookUpAccessKey(id, a.opts.Now())
}

// RecordCertificate notes a use of a verified client certificate.
func (a *Access) RecordCertificate(user string, cert *x509.Certificate) {
	a.manager.RecordCertificate(user, cert, a.opts.Now())
}

// AwaitTokenSigningKey waits briefly for the shared key that signs tokens. A new cluster creates that key
// only after it has become ready.
func (a *Access) AwaitTokenSigningKey(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for len(a.manager.Keys()) == 0 && workers.Sleep(ctx, 20*time.Millisecond) {
	}
}

// TokenID returns the ID of a token, or "" if this cluster did not issue it.
func (a *Access) TokenID(token string) string { return a.manager.TokenID(token, a.opts.Now()) }

// RunRevocationExpiry periodically removes expired tokens from the revocation list, until ctx is
// canceled.
func (a *Access) RunRevocationExpiry(ctx context.Context) {
	for workers.Sleep(ctx, revocationExpiryInterval) {
		if !a.opts.Status.ClockConfirmed() { // a fast clock would mistake a token for expired
			continue
		}
		if err := a.manager.DropExpiredRevocations(a.opts.Now()); err != nil {
			a.opts.Log.Warn("failed to drop the revocations of expired tokens", "error", err)
		}
	}
}

// PasswordAuthenticator returns the password authenticator. It fails if peer connections are not
// authenticated, because passwords are not replicated in that case.
func (a *Access) PasswordAuthenticator() (*auth.Authenticator, error) {
	if !a.opts.PeersAuthenticated {
		return nil, errRequiresPeerTLS("passwords and tokens")
	}
	return a.authenticator, nil
}

// Authorize returns an error if user may not make a client call. The error is an *rpcerr.Fault if this
// node cannot decide, because it does not know the bucket and reaches no majority.
func (a *Access) Authorize(ctx context.Context, user, method string, req any) error {
	err := a.AuthorizeLocally(user, method, req)
	if denied, ok := errors.AsType[*auth.DeniedError](err); ok && denied.Missing.Bucket != "" &&
		denied.Missing.BucketID == 0 {
		if err := a.opts.Buckets.RefreshIfUnknown(ctx, denied.Missing.Bucket); err != nil {
			return err
		}
		err = a.AuthorizeLocally(user, method, req)
	}
	return err
}

// AuthorizeLocally is like Authorize, but does not ask other nodes about an unknown bucket.
func (a *Access) AuthorizeLocally(user, method string, req any) error {
	return a.manager.Permissions().Authorize(user, method, req, a)
}

// BucketID implements auth.Buckets.
func (a *Access) BucketID(name string) (uint64, error) {
	if b, ok := a.opts.View.Snapshot().Bucket(name); ok {
		return b.ID, nil
	}
	return 0, metadata.ErrUnknownBucket
}

// Fingerprint returns the hash of the access list, which pings carry to peers. It returns 0 if the
// list is not replicated because peer connections are not authenticated.
func (a *Access) Fingerprint() uint64 {
	if !a.opts.PeersAuthenticated {
		return 0
	}
	return a.manager.Fingerprint()
}

// RecordFingerprint records the access list fingerprint from a peer's ping or ping reply.
func (a *Access) RecordFingerprint(id ring.NodeID, fingerprint uint64) {
	if a.opts.PeersAuthenticated {
		a.syncer.ObserveFingerprint(id, fingerprint)
	}
}

// Alive implements auth.Peers.
func (a *Access) Alive(id ring.NodeID) bool { return a.opts.View.Alive(id) }

// FetchAccessList implements auth.Peers.
func (a *Access) FetchAccessList(ctx context.Context, id ring.NodeID) ([]byte, error) {
	reply, err := a.opts.Peers.CallBulk(ctx, id, &peerpb.PeerRequest{
		Body: &peerpb.PeerRequest_PullAccess{PullAccess: &peerpb.PullAccess{}},
	})
	return reply.GetPullAccess().GetDocument(), err
}

// notifyChange pings all live peers so that they learn of an access list change immediately.
func (a *Access) notifyChange() {
	if a.opts.PeersAuthenticated {
		a.opts.BackgroundWG.Go(func() { a.opts.Prober.ProbeLivePeers(a.opts.ShutdownCtx) })
	}
}

// errRequiresPeerTLS returns the error for a feature that requires TLS between nodes.
func errRequiresPeerTLS(feature string) error {
	return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_FORBIDDEN,
		Message: feature + " require TLS between all nodes; start all nodes with --certs and without --tls accept"}
}

// CheckQuotasAvailable returns an error if the nodes do not share an access list, which holds user quotas.
func (a *Access) CheckQuotasAvailable() error {
	if !a.opts.PeersAuthenticated {
		return errRequiresPeerTLS("user quotas")
	}
	return nil
}

// ChangePermissions grants or revokes permissions.
func (a *Access) ChangePermissions(ctx context.Context, grants []*pb.Grant, revoke bool) error {
	if !a.opts.PeersAuthenticated {
		return errRequiresPeerTLS("permissions")
	}
	// A bucket may have just been created or dropped. Changes to known buckets need no majority.
	refreshErr := a.opts.Buckets.RefreshMetadata(ctx)
	err := a.manager.GrantOrRevoke(grants, revoke)
	if refreshErr != nil && errors.Is(err, metadata.ErrUnknownBucket) {
		return refreshErr
	}
	return err
}

// SyncFromPeer merges the access list of one live peer. It runs before the node serves clients,
// because a permission may have been revoked while the node was down.
func (a *Access) SyncFromPeer(ctx context.Context) {
	if !a.opts.PeersAuthenticated {
		return
	}
	for id := range a.opts.View.LivePeers() {
		pullCtx, cancel := context.WithTimeout(ctx, peerSyncTimeout)
		raw, err := a.FetchAccessList(pullCtx, id)
		cancel()
		if err == nil && a.manager.Merge(raw) == nil {
			return
		}
	}
}
