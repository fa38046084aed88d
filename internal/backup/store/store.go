// Package store provides object storage for backup archives, backed by a directory or an
// S3-compatible service. Open returns a Store for either.
//
// Objects are created atomically and are not overwritten, except by Backend.Replace. The S3 backend
// retries transient failures and renews credentials. The directory backend times out on hung file
// systems and detects unmounted volumes.
package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"time"
)

// Backend holds write-once objects with slash-separated names. All errors include the location.
// Those that match ErrNotFound or ErrDenied are not transient.
type Backend interface {
	// Create writes an object of the given size atomically and durably. If the name is taken,
	// Create leaves the existing object unchanged and returns ErrExists. After any other error, the
	// object may have been written or may still appear, so a retry under the same name must have
	// the same content.
	Create(ctx context.Context, name string, object io.Reader, size int64) error
	// Replace is like Create, but overwrites an existing object. Nodes never call it.
	Replace(ctx context.Context, name string, object io.Reader, size int64) error
	// Read returns a reader of at most size bytes of an object, starting at offset from.
	Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error)
	// List yields, in name order, the objects whose names start with prefix. The after argument is
	// an exclusive lower bound on the names.
	List(ctx context.Context, prefix, after string) iter.Seq2[Entry, error]
	// Delete removes an object. Deleting a missing object is not an error.
	Delete(ctx context.Context, name string) error
	// Lock protects the current version of an object from deletion until at least the given time.
	// It never shortens a lock. A directory returns errors.ErrUnsupported.
	Lock(ctx context.Context, name string, until time.Time) error
}

// Store is a Backend together with its location and its older object versions.
type Store struct {
	Backend
	// Location is the store's address, for use in messages.
	Location string
	// Versions is nil if the store never keeps older versions.
	Versions Versions
	// ListsWholeFolders is set if each listing reads all names of a folder, wherever it starts. Dividing a
	// listing into parallel ones then only adds work.
	ListsWholeFolders bool

	transport *http.Transport // nil if the store has no connections of its own
}

// WithBackend returns a view of s that sends its operations to b, which usually wraps s.Backend.
func (s *Store) WithBackend(b Backend) *Store {
	view := *s
	view.Backend = b
	return &view
}

// CloseIdle closes the idle network connections of a store that Open returned. The store stays
// usable.
func (s *Store) CloseIdle() {
	if s.transport != nil {
		s.transport.CloseIdleConnections()
	}
}

// Entry describes an object in a listing.
type Entry struct {
	Name    string
	Size    int64
	ModTime time.Time
}

var (
	// ErrNotFound indicates that an object, or the store's location, does not exist.
	ErrNotFound = errors.New("not found")
	// ErrDenied indicates that authentication failed or the operation is not permitted.
	ErrDenied = errors.New("access denied")
	// ErrCold indicates that an object is in a storage class such as Glacier, and cannot be read until
	// it is retrieved.
	ErrCold = errors.New("the object is in cold storage")
	// ErrExists matches the error of a Create whose name is taken.
	ErrExists = errors.New("the object already exists")
	// ErrUnavailable matches the errors of a directory whose file system hangs or is not mounted.
	ErrUnavailable = errors.New("unavailable")
)

// Options configure access to a store.
type Options struct {
	// CredentialsSource selects where S3 credentials come from. Empty means SourceStatic.
	CredentialsSource string
	// CredentialsFile is a file in the format of ~/.aws/credentials, for SourceStatic. It is
	// reloaded when it changes or its credentials expire. Empty means AWS_ACCESS_KEY_ID and
	// AWS_SECRET_ACCESS_KEY.
	CredentialsFile string
	// CAFile is a PEM file of CA certificates that are trusted in addition to the public ones.
	CAFile string
	// ObjectLockDuration is how long S3 Object Lock protects each new object from deletion. Zero
	// disables locking.
	ObjectLockDuration time.Duration
	Now                func() time.Time

	// Tests set these fields to override the retry limits, the environment variables, the
	// dialer and maxSinglePutSize.
	retry      retryPolicy
	getenv     func(string) string
	dial       func(ctx context.Context, network, address string) (net.Conn, error)
	maxPutSize int64
}

// Open returns the store at an address: a directory, file:///DIRECTORY, or s3://BUCKET/PREFIX with
// optional parameters (see parseS3Params). It does not access the store.
func Open(address string, o Options) (*Store, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	scheme, rest, ok := strings.Cut(address, "://")
	switch {
	case (!ok || scheme != "s3") && (o.CAFile != "" || o.CredentialsSource != "" &&
		o.CredentialsSource != SourceStatic):
		return nil, fmt.Errorf("archive %q: a CA file or a credentials source requires an s3:// location",
			redact(address))
	case !ok && address != "":
		return openDirectory(address, o)
	case scheme == "file" && filepath.IsAbs(rest):
		return openDirectory(rest, o)
	case scheme == "s3":
		u, err := url.Parse(address)
		if err != nil { // do not return err: it quotes the URL, which may contain credentials
			return nil, fmt.Errorf("invalid archive location %q: must be a valid URL without credentials",
				redact(address))
		}
		return openS3(u, o)
	}
	return nil, fmt.Errorf(
		"invalid archive location %q: must be a directory, file:///DIRECTORY or s3://BUCKET/PREFIX", redact(address))
}

// redact removes the parts of a URL in which users may have put credentials. It does not parse the
// URL, because a secret key can contain slashes.
func redact(address string) string {
	scheme, rest, ok := strings.Cut(address, "://")
	if !ok {
		return address
	}
	rest, _, _ = strings.Cut(rest, "?")
	return scheme + "://" + rest[strings.LastIndex(rest, "@")+1:]
}
