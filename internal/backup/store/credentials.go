package store

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// The values of Options.CredentialsSource. There is no chain of fallbacks: only the selected source
// is ever contacted.
const (
	SourceStatic      = "static"       // a credentials file, or keys in the environment
	SourceWebIdentity = "web-identity" // STS AssumeRoleWithWebIdentity
	SourceContainer   = "container"    // the credentials endpoint of ECS or EKS Pod Identity
	SourceInstance    = "instance"     // the EC2 instance metadata service
)

const (
	// renewBeforeExpiry is how long before their expiration credentials are renewed. Short-lived
	// credentials are renewed halfway through their lifetime.
	renewBeforeExpiry = 5 * time.Minute
	// renewRetryInterval is the time between attempts to renew credentials that are still valid.
	renewRetryInterval = 10 * time.Second
)

// credentialSource loads credentials. Its errors must not contain secrets.
type credentialSource interface {
	// name describes the source in errors.
	name() string
	load(context.Context) (credentials.Value, error)
}

// environmentSource reads static keys from the environment.
type environmentSource struct{}

func (environmentSource) name() string { return "the environment" }

func (environmentSource) load(context.Context) (credentials.Value, error) {
	return (&credentials.EnvAWS{}).RetrieveWithCredContext(nil)
}

// newCredentialSource returns the source that o selects for the store at endpoint. It sends no
// requests.
func newCredentialSource(
	o Options, endpoint *url.URL, region string, transport *http.Transport,
) (credentialSource, error) {
	var open func(roleEnvironment) (credentialSource, error)
	switch o.CredentialsSource {
	case "", SourceStatic:
		if o.CredentialsFile != "" {
			return newFileSource(o, credentialsClient(transport)), nil
		}
		return environmentSource{}, nil
	case SourceWebIdentity:
		open = newWebIdentitySource
	case SourceContainer:
		open = newContainerSource
	case SourceInstance:
		open = newInstanceSource
	default:
		return nil, fmt.Errorf("invalid credentials source %q: must be %s, %s, %s or %s",
			o.CredentialsSource, SourceStatic, SourceWebIdentity, SourceContainer, SourceInstance)
	}
	if o.CredentialsFile != "" {
		return nil, fmt.Errorf(
			"a credentials file cannot be combined with the credentials source %s", o.CredentialsSource)
	}
	source, err := open(roleEnvironment{Options: o, endpoint: endpoint, region: region, transport: transport})
	if err != nil {
		err = fmt.Errorf("credentials source %s: %w", o.CredentialsSource, err)
	}
	return source, err
}

// credentialCache renews credentials before they expire.
type credentialCache struct {
	source   credentialSource
	opts     Options
	loadLock chan struct{} // mutex that a waiter can abandon when its context ends
	current  atomic.Pointer[cachedCredentials]
}

// cachedCredentials is an immutable set of credentials with the time at which to renew them. If
// they came from a file, sourceVersion holds the file's modification time and size, to detect
// changes.
type cachedCredentials struct {
	credentials.Value
	sourceVersion string
	renewAt       time.Time
}

func newCredentialCache(source credentialSource, o Options) *credentialCache {
	return &credentialCache{source: source, opts: o, loadLock: make(chan struct{}, 1)}
}

// sourceVersion returns a value that changes whenever the credentials file is rewritten. It returns
// "" for sources other than a file.
func (c *credentialCache) sourceVersion() string {
	if file, ok := c.source.(*fileSource); ok {
		return fileVersion(file.path)
	}
	return ""
}

// ensureValid returns usable credentials, and loads them if necessary. While the cached credentials
// are valid, only one caller waits for their renewal, and a failed renewal is not an error.
func (c *credentialCache) ensureValid(ctx context.Context) (*cachedCredentials, error) {
	old := c.current.Load()
	if !c.isValid(old) {
		return c.load(ctx, old)
	}
	if old.Expiration.IsZero() || c.opts.Now().Before(old.renewAt) {
		return old, nil
	}
	postponed := *old
	postponed.renewAt = c.opts.Now().Add(renewRetryInterval)
	if !c.current.CompareAndSwap(old, &postponed) {
		return old, nil
	}
	renewed, err := c.load(ctx, &postponed)
	if err != nil && c.isValid(old) {
		return old, nil
	}
	return renewed, err
}

func (c *credentialCache) isValid(creds *cachedCredentials) bool {
	return creds != nil && creds.sourceVersion == c.sourceVersion() &&
		(creds.Expiration.IsZero() || c.opts.Now().Before(creds.Expiration))
}

// reloadRejected reloads credentials that the store has rejected, and reports whether the new
// credentials differ from them.
func (c *credentialCache) reloadRejected(ctx context.Context, rejected *cachedCredentials) bool {
	creds, err := c.load(ctx, rejected)
	return err == nil && (creds.AccessKeyID != rejected.AccessKeyID || creds.SessionToken != rejected.SessionToken)
}

// load loads credentials from the source, unless another caller has already replaced old.
func (c *credentialCache) load(ctx context.Context, old *cachedCredentials) (*cachedCredentials, error) {
	timeout := defaultRetryPolicy.maxStallTimeout
	if isFailFast(ctx) {
		timeout = stallTimeout(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case c.loadLock <- struct{}{}:
		defer func() { <-c.loadLock }()
	case <-ctx.Done():
		return nil, c.wrapError(ctx, ctx.Err())
	}
	if creds := c.current.Load(); c.isValid(creds) && (old == nil || creds.Value != old.Value) {
		return creds, nil
	}
	creds := &cachedCredentials{sourceVersion: c.sourceVersion()}
	var err error
	if creds.Value, err = c.source.load(ctx); err != nil {
		return nil, c.wrapError(ctx, err)
	}
	creds.renewAt = creds.Expiration.Add(-min(renewBeforeExpiry, creds.Expiration.Sub(c.opts.Now())/2))
	c.current.Store(creds)
	return creds, nil
}

// wrapError describes a failure to load credentials. Unless the failure is transient, the result
// matches ErrDenied.
func (c *credentialCache) wrapError(ctx context.Context, err error) error {
	kind := failurePermanent
	if classified, ok := errors.AsType[classifiedError](err); ok {
		kind = classified.kind
	}
	if ctx.Err() != nil {
		kind, err = failureTransient, errStalled
	}
	if err = fmt.Errorf("failed to load credentials from %s: %w", c.source.name(), err); kind != failureTransient {
		err = fmt.Errorf("%w: %s", ErrDenied, err.Error())
	}
	return classifiedError{err, kind}
}

// credentialProvider gives one minio-go client the cached credentials. It never loads them, because
// minio-go calls it under a mutex and without the request's deadline. Loading happens in ensureValid
// and reloadRejected.
type credentialProvider struct {
	cache      *credentialCache
	lastServed atomic.Pointer[cachedCredentials]
}

// Retrieve implements credentials.Provider.
func (c *credentialProvider) Retrieve() (credentials.Value, error) {
	return c.RetrieveWithCredContext(nil)
}

// RetrieveWithCredContext implements credentials.Provider.
func (c *credentialProvider) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	creds := c.cache.current.Load()
	if creds == nil {
		return credentials.Value{}, errors.New("internal error: S3 request without a retrier")
	}
	c.lastServed.Store(creds)
	return creds.Value, nil
}

// IsExpired implements credentials.Provider.
func (c *credentialProvider) IsExpired() bool { return c.lastServed.Load() != c.cache.current.Load() }

// temporaryCredentials is the response format of credential_process, STS and the metadata services.
// Some of them name the session token SessionToken, and others Token.
type temporaryCredentials struct {
	AccessKeyID         string `json:"AccessKeyId" xml:"AccessKeyId"`
	SecretAccessKey     string
	SessionToken, Token string
	Expiration          time.Time
}

// errNoCredentials is returned instead of a decoder's error, whose text could contain secrets.
var errNoCredentials = errors.New("the response is not a valid credentials document")

// value converts t to minio-go's type. It returns errNoCredentials if a key is missing or if
// decodeErr, the error from decoding t, is not nil.
func (t temporaryCredentials) value(decodeErr error) (credentials.Value, error) {
	if decodeErr != nil || t.AccessKeyID == "" || t.SecretAccessKey == "" {
		return credentials.Value{}, errNoCredentials
	}
	if t.SessionToken == "" {
		t.SessionToken = t.Token
	}
	return credentials.Value{
		AccessKeyID: t.AccessKeyID, SecretAccessKey: t.SecretAccessKey, SessionToken: t.SessionToken,
		Expiration: t.Expiration, SignerType: credentials.SignatureV4,
	}, nil
}
