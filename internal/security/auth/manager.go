package auth

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/keyring"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// DocumentMetaKey is the name under which the Store keeps the access list (see [Document]).
const DocumentMetaKey = "access/document"

// Store is the node's storage for named records. Writes are durable when they return.
type Store interface {
	Meta(name string) ([]byte, error)
	SetMeta(name string, value []byte) error
}

// Clock is the node's hybrid logical clock.
type Clock interface {
	// NowAfter returns a new timestamp that is greater than after.
	NowAfter(after causal.HLC) (causal.HLC, error)
}

// Buckets resolves bucket names.
type Buckets interface {
	// BucketID returns the ID of a bucket, or 0 and an error if the bucket does not exist.
	BucketID(name string) (uint64, error)
}

// Options configure a Manager. All fields are required.
type Options struct {
	Self    ring.NodeID
	Store   Store
	Clock   Clock
	Buckets Buckets
	// OnChange is called after each change, with no lock held. It must not block.
	OnChange func()
}

// Manager stores and updates this node's access list (see [Document]). It is safe for concurrent
// use.
type Manager struct {
	opts    Options
	mu      sync.Mutex // serializes updates, including their disk writes
	current atomic.Pointer[accessListView]
	// revocationCutoffMs is a time in Unix milliseconds. Tokens that expired before it are invalid
	// anyway, so their revocations are no longer stored. It is guarded by mu.
	revocationCutoffMs int64
	expiring           expiryTracker
	expiringCerts      certificateTracker
}

// accessListView is an immutable Document together with the lookup data that is derived from it.
type accessListView struct {
	doc           *Document
	permissions   *Permissions
	tokenKeys     []*macKeys // keys that sign bearer tokens; entry i is derived from doc.keys[i]
	revokedTokens map[tokenIDHash]bool
	quotas        map[string]Quota // only the users that have a limit
	everGranted   grantedNames
}

func newAccessListView(d *Document) *accessListView {
	revoked := make(map[tokenIDHash]bool, len(d.revokedTokens))
	for _, id := range d.revokedTokens {
		revoked[hashTokenID(id)] = true
	}
	return &accessListView{d, d.permissions(), deriveTokenKeys(d.keys), revoked, d.activeQuotas(), d.grantedNames()}
}

// grantedNames holds the names that appear in a grant, even in one that has since been revoked.
type grantedNames struct {
	principals map[string]bool
	buckets    map[boundBucket]bool
}

type boundBucket struct {
	name string
	id   uint64
}

func (d *Document) grantedNames() grantedNames {
	names := grantedNames{map[string]bool{}, map[boundBucket]bool{}}
	for g, e := range d.entries {
		if e.grantedAt == 0 {
			continue
		}
		names.principals[g.grantee], names.buckets[boundBucket{g.bucket, g.bucketID}] = true, true
		if g.role != "" {
			names.principals[rolePrefix+g.role] = true
		}
	}
	return names
}

// Open returns a Manager for the access list stored on disk.
func Open(o Options) (*Manager, error) {
	m := &Manager{opts: o}
	raw, err := o.Store.Meta(DocumentMetaKey)
	if err != nil {
		return nil, fmt.Errorf("failed to read the permission list: %w", err)
	}
	doc, err := decodeDocument(raw)
	if err != nil {
		return nil, err
	}
	m.current.Store(newAccessListView(doc))
	return m, nil
}

// Permissions returns the permissions that are currently in effect.
func (m *Manager) Permissions() *Permissions { return m.current.Load().permissions }

// EncodedDocument returns the encoded access list, to be sent to another node. The caller must not
// modify it.
func (m *Manager) EncodedDocument() []byte { return m.current.Load().doc.bytes }

// Fingerprint returns a hash of the access list. Nodes compare fingerprints to detect that their
// access lists differ.
func (m *Manager) Fingerprint() uint64 { return m.current.Load().doc.fingerprint }

// Merge merges another node's encoded access list into the local one.
func (m *Manager) Merge(raw []byte) error {
	other, err := decodeDocument(raw)
	if err != nil {
		return err
	}
	return m.update(func(d *Document) (*Document, error) {
		unexpired, err := other.withoutRevocationsBefore(m.revocationCutoffMs)
		if err != nil {
			return nil, err
		}
		return d.merge(unexpired)
	})
}

// Keys returns the cluster's shared keys.
func (m *Manager) Keys() keyring.Ring { return m.current.Load().doc.keys }

// ErrRotationInProgress is returned by RotateKeys while the previous key is still propagating.
var ErrRotationInProgress = fmt.Errorf("the cluster's shared keys were rotated less than %v ago; try again in a minute",
	keyring.PropagationDelay)

// RotateKeys adds a new shared key, which becomes active after keyring.PropagationDelay.
func (m *Manager) RotateKeys(now time.Time, random io.Reader) error {
	key, err := keyring.New(now, random)
	if err != nil {
		return err
	}
	return m.update(func(d *Document) (*Document, error) {
		if d.keys.RotationInProgress(now) {
			return nil, ErrRotationInProgress
		}
		next := *d
		next.keys = d.keys.Union(key)
		return next.withEncoding()
	})
}

// update replaces the access list with the result of change, which runs with m.mu held. The new
// list is written to disk before it takes effect. If change returns its argument, nothing happens.
func (m *Manager) update(change func(*Document) (*Document, error)) error {
	changed, err := m.applyAndPersist(change)
	if changed {
		m.opts.OnChange()
	}
	return err
}

func (m *Manager) applyAndPersist(change func(*Document) (*Document, error)) (changed bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.current.Load().doc
	next, err := change(old)
	if err != nil || next == old {
		return false, err
	}
	if err := m.opts.Store.SetMeta(DocumentMetaKey, next.bytes); err != nil {
		return false, fmt.Errorf("failed to save the permission list: %w", err)
	}
	m.current.Store(newAccessListView(next))
	return true, nil
}

// ErrInvalidGrant is returned for an invalid grant or revocation.
var ErrInvalidGrant = errors.New("invalid grant")

// GrantOrRevoke applies the grants atomically, or revokes them if revoke is true.
func (m *Manager) GrantOrRevoke(grants []*pb.Grant, revoke bool) error {
	if len(grants) == 0 {
		return fmt.Errorf("%w: no permission was specified", ErrInvalidGrant)
	}
	parsed := make([]grant, len(grants))
	for i, w := range grants {
		parsed[i] = grantFromProto(w)
		if err := parsed[i].validate(revoke); err != nil {
			return fmt.Errorf("%w: %w", ErrInvalidGrant, err)
		}
		if b := parsed[i].bucket; !revoke && b != "" && !strings.HasSuffix(b, "*") {
			var err error
			if parsed[i].bucket, parsed[i].bucketID, err = m.resolveBucket(b); err != nil {
				return err
			}
		}
	}
	return m.update(func(d *Document) (*Document, error) {
		if revoke {
			return m.withRevocations(d, parsed)
		}
		return m.withGrants(d, parsed)
	})
}

// validate returns an error if g is not a well-formed grant or revocation.
func (g grant) validate(revoke bool) error {
	name, isRole := strings.CutPrefix(g.grantee, rolePrefix)
	validateName := identity.ValidateAnyUserName
	if isRole {
		validateName = identity.ValidateUserName
	}
	if err := validateName(name); err != nil {
		return err
	}
	bucketScoped := g.permission >= pb.Right_RIGHT_READ && g.permission <= pb.Right_RIGHT_MANAGE
	switch {
	case g.grantee == AdminUser:
		return errors.New("the admin user always has all permissions")
	case g.role != "" && g.permission != 0:
		return errors.New("a grant must specify either a permission or a role, not both")
	case g.role != "" && !revoke && (g.bucket != "" || g.prefix != ""):
		return errors.New("a role cannot be limited to a bucket or a prefix")
	case g.role != "":
		return identity.ValidateUserName(g.role)
	case g.permission == 0 && revoke && g.bucket == "" && g.prefix == "":
		return nil
	case g.permission == 0:
		return errors.New("no permission was specified")
	case !bucketScoped && (g.permission < pb.Right_RIGHT_VIEW || g.permission > pb.Right_RIGHT_ADMIN):
		return errors.New("the Starling release on this node does not support the specified permission")
	case bucketScoped != (g.bucket != ""):
		return errors.New("the read, write, delete and manage permissions require a bucket; the view, operate and admin permissions apply to the whole cluster")
	case g.prefix != "" && g.permission == pb.Right_RIGHT_MANAGE:
		return errors.New("the manage permission applies to a whole bucket and cannot be limited to a prefix")
	case strings.Contains(strings.TrimSuffix(g.bucket, "*"), "*"):
		return fmt.Errorf("bucket %q: '*' is allowed only at the end of a pattern", g.bucket)
	}
	return nil
}

// ListGrants returns the active grants, sorted by grantee. A grant on a dropped bucket still covers
// its history and its stream, so it is listed too, with a label in place of the bucket's name.
func (m *Manager) ListGrants() (out []*pb.Grant) {
	d := m.current.Load().doc
	for _, g := range d.sortedGrants() {
		if !d.entries[g].active() {
			continue
		}
		if m.isOnDroppedBucket(g) {
			if g.permission == pb.Right_RIGHT_WRITE || g.permission == pb.Right_RIGHT_DELETE {
				continue // these allow nothing on a dropped bucket
			}
			g.bucket = droppedLabel(g.bucket, g.bucketID)
		}
		out = append(out, g.proto())
	}
	return out
}

// HasPrincipal reports whether this node knows a user or role of the given name. A name is known if
// it has a password or appears in a grant, even a revoked grant. A user who has only a certificate
// or a token is unknown, because issuing these leaves no record.
func (m *Manager) HasPrincipal(name string) bool {
	p := m.current.Load()
	return p.everGranted.principals[name] || p.doc.passwords[name].hash.Reveal() != ""
}
