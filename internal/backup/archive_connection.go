package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
)

// archiveConn opens this node's archive on first use, and counts the uploads to it. It is safe for
// concurrent use.
type archiveConn struct {
	opts          *Options
	cachedArchive atomic.Pointer[openedArchive] // nil until the archive has been opened
	// numUploads counts the objects written to the archive, and numFailures counts the failed
	// attempts to open it or write to it.
	numUploads, numFailures atomic.Uint64

	mu sync.Mutex
	// identity holds the archive's ID and address. It is persisted, so that a node that restarts
	// during an outage still knows its archive.
	identity archiveIdentity
}

// errNotConfigured is returned on a node that has no archive address.
var errNotConfigured = errors.New("no archive is configured on this node; start it with --archive and --archive-key")

// openedArchive is an open archive store and its verified key.
type openedArchive struct {
	*store.Store
	key archive.Key
	id  string // empty if the marker was in cold storage
}

// open returns the archive and its key. The first successful call opens the archive and
// checks the key.
func (c *archiveConn) open(ctx context.Context) (*store.Store, archive.Key, error) {
	if opened := c.cachedArchive.Load(); opened != nil {
		return opened.Store, opened.key, nil
	}
	opened, err := c.openStore(store.WithFailFast(ctx))
	if err == nil {
		opened = c.adopt(opened)
		return opened.Store, opened.key, nil
	}
	// Having no archive configured counts as a failure only while backups are enabled.
	if !errors.Is(err, errNotConfigured) || c.opts.Metadata.Snapshot().Archiving.Enabled {
		c.countFailure(err)
	}
	return nil, archive.Key{}, err
}

// adopt caches and returns opened, unless a concurrent call has opened the archive first.
func (c *archiveConn) adopt(opened *openedArchive) *openedArchive {
	c.mu.Lock()
	defer c.mu.Unlock()
	if first := c.cachedArchive.Load(); first != nil {
		opened.CloseIdle()
		return first
	}
	if opened.id != "" {
		c.identity = archiveIdentity{opened.id, c.opts.Config.ArchiveLocation}
	}
	c.cachedArchive.Store(opened)
	return opened
}

// checkUnchanged returns an error if the archive has been deleted or replaced since it was opened. After
// a replacement, the next call of open reads the key file again.
func (c *archiveConn) checkUnchanged(ctx context.Context, opened *openedArchive) error {
	current := *opened.Store
	current.Versions = nil // a versioned store keeps the marker of the replaced archive
	id, err := history.ReadArchiveID(store.WithFailFast(ctx), &current, opened.key)
	if errors.Is(err, store.ErrNotFound) && opened.Versions != nil {
		id, err = c.readHiddenID(store.WithFailFast(ctx), opened, err)
	}
	switch {
	case err == nil && opened.id == "":
		c.cachedArchive.CompareAndSwap(opened, nil) // the next call of open learns the ID
		opened.CloseIdle()
	case errors.Is(err, store.ErrNotFound):
		return fmt.Errorf("the archive no longer exists; create it again (starling backup init): %w", err)
	case errors.Is(err, archive.ErrWrongKey), err == nil && id != opened.id:
		c.cachedArchive.CompareAndSwap(opened, nil)
		opened.CloseIdle()
		return cmp.Or(err, errors.New("the archive has been replaced"))
	}
	return nil // a failed read is no evidence of a change, and must not stop the backups
}

// readHiddenID returns the ID in an older version of the deleted marker. It returns cause if the cluster
// metadata is gone too, because the location may then be about to get a new key.
func (c *archiveConn) readHiddenID(ctx context.Context, opened *openedArchive, cause error) (string, error) {
	folder := opened.Sub(store.ClusterFolder(c.opts.Metadata.Snapshot().ClusterID))
	for _, err := range folder.List(ctx, archive.MetadataPrefix, "") {
		if err != nil {
			return "", err
		}
		return history.ReadArchiveID(ctx, opened.Store, opened.key)
	}
	return "", cause
}

// key returns the archive key without contacting the archive.
func (c *archiveConn) key() (archive.Key, error) {
	if opened := c.cachedArchive.Load(); opened != nil {
		return opened.key, nil
	}
	text, err := os.ReadFile(c.opts.Config.ArchiveKeyFile)
	if err != nil {
		return archive.Key{}, fmt.Errorf("failed to read the archive key: %w", err)
	}
	key, err := archive.ParseKey(text)
	if err != nil {
		return key, fmt.Errorf("%s: %w", c.opts.Config.ArchiveKeyFile, err)
	}
	return key, nil
}

// openStore opens the configured store and verifies the key.
func (c *archiveConn) openStore(ctx context.Context) (*openedArchive, error) {
	if c.opts.Config.ArchiveLocation == "" {
		return nil, errNotConfigured
	}
	key, err := c.key()
	if err != nil {
		return nil, err
	}
	st, err := c.opts.OpenStore(c.opts.Config.ArchiveLocation, store.Options{
		CredentialsSource: c.opts.Config.ArchiveCredentialsSource,
		CredentialsFile:   c.opts.Config.ArchiveCredentialsFile, CAFile: c.opts.Config.ArchiveCAFile,
		ObjectLockDuration: c.opts.Config.ObjectLockDuration, Now: c.opts.Now,
	})
	if err != nil {
		return nil, err
	}
	id, err := history.ReadArchiveID(ctx, st, key)
	if errors.Is(err, store.ErrCold) {
		err = history.CheckKey(ctx, st, key)
	}
	if err == nil {
		opened := &openedArchive{key: key, id: id}
		opened.Store = st.WithBackend(uploadGuard{st.Backend, c, opened})
		return opened, nil
	}
	st.CloseIdle()
	if errors.Is(err, store.ErrNotFound) {
		err = fmt.Errorf(
			"the archive does not exist yet; create it first (starling backup init), or mount its volume: %w", err)
	}
	return nil, err
}

// checkCanOpen returns an error if this node cannot open the archive.
func (c *archiveConn) checkCanOpen(ctx context.Context) error {
	_, _, err := c.open(ctx)
	return err
}

// closeIdle closes the idle network connections to the archive.
func (c *archiveConn) closeIdle() {
	if opened := c.cachedArchive.Load(); opened != nil {
		opened.CloseIdle()
	}
}

// currentIdentity returns the ID and address of the archive that this node last opened.
func (c *archiveConn) currentIdentity() archiveIdentity {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.identity
}

// adoptSavedIdentity sets the archive's ID and address to the values that this node saved before it
// restarted. It does nothing if the node has opened the archive since.
func (c *archiveConn) adoptSavedIdentity(saved archiveIdentity) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.identity.id == "" {
		c.identity = saved
	}
}

// uploadGuard is a store.Backend that uploads only to the archive that was opened, and counts successful
// and failed uploads. It checks every time, because an object with the wrong key is permanent damage.
type uploadGuard struct {
	store.Backend
	conn   *archiveConn
	opened *openedArchive
}

func (u uploadGuard) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	err := u.conn.checkUnchanged(ctx, u.opened)
	if err == nil {
		folder, nameInFolder, _ := strings.Cut(name, "/")
		err = u.Backend.Create(history.WithLifetime(ctx, u.opened.Sub(folder), u.opened.key, nameInFolder), name, object, size)
	}
	if err == nil {
		u.conn.numUploads.Add(1)
	}
	u.conn.countFailure(err)
	return err
}

// countFailure increments the failure metric, unless err is nil or a cancellation.
func (c *archiveConn) countFailure(err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		c.numFailures.Add(1)
	}
}
