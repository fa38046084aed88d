package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/internal/security/secret"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// tokenRefreshInterval is the interval at which the WithToken callback is polled for a new
	// token.
	tokenRefreshInterval = time.Minute
	// tokenFileRefreshInterval is the equivalent for WithTokenFile.
	tokenFileRefreshInterval = time.Second
	// renewRetryDelay is how long a failure to get a token is cached, so that an incorrect password
	// is not resent with every call. If the Client still has a valid token, it waits for the longer
	// tokenRefreshInterval instead. The rejection of a rejected token's replacement counts as such
	// a failure.
	renewRetryDelay = time.Second
)

// WithToken authenticates the Client with a bearer token instead of a certificate. Create tokens
// with "starling user token" or [Client.CreateToken].
//
// The token function is called before the first request, about once a minute after that, and
// when a node rejects the token, but then at most once a second. For a token in a file, use
// [WithTokenFile]. WithToken requires [WithTLS], for which the CA certificate (ca.crt) is sufficient.
func WithToken(token func(context.Context) (string, error)) Option {
	return func(o *options) { o.credential = tokenCredential(token, tokenRefreshInterval) }
}

// WithTokenFile is like [WithToken] for a token in a file, which you can replace while the Client runs. The Client
// reads the file at most once a second, and whenever a node rejects the token. While the file is empty or
// unreadable, the Client keeps its last token.
func WithTokenFile(path string) Option {
	read := func() (string, error) {
		text, err := keyfile.ReadToken(path)
		if err == nil && text == "" {
			err = fmt.Errorf("%s is empty", path)
		}
		return text, err
	}
	return func(o *options) {
		o.credential = tokenCredential(func(context.Context) (string, error) { return read() }, tokenFileRefreshInterval)
		o.credential.isReplaced = func(token secret.Text) bool {
			text, err := read()
			return err == nil && text != token.Reveal()
		}
	}
}

// tokenCredential returns a credential that calls token at the given interval.
func tokenCredential(token func(context.Context) (string, error), interval time.Duration) *credential {
	return &credential{fetchToken: func(ctx context.Context, _ *Client) (cachedToken, error) {
		text, err := token(ctx)
		if err != nil {
			return cachedToken{}, status.Error(codes.Unauthenticated, "failed to get an access token: "+err.Error())
		}
		return cachedToken{token: secret.New(strings.TrimSpace(text)), renewAt: time.Now().Add(interval)}, nil
	}}
}

// WithLogin authenticates the Client with a user name and password instead of a certificate. The
// Client logs in before the first request and again before the login expires. [Open] returns
// [ErrPermission] if the password is incorrect. WithLogin requires [WithTLS], for which the CA
// certificate (ca.crt) is sufficient.
func WithLogin(user string, password func(context.Context) (string, error)) Option {
	return func(o *options) {
		o.credential = &credential{fetchToken: func(ctx context.Context, c *Client) (cachedToken, error) {
			text, err := password(ctx)
			if err != nil {
				return cachedToken{}, status.Error(codes.Unauthenticated,
					"failed to get the password for user "+user+": "+err.Error())
			}
			start := time.Now()
			token, err := c.Login(ctx, user, text)
			if err != nil {
				return cachedToken{}, toStatusError(err)
			}
			return cachedToken{
				token: token.text, renewAt: start.Add(token.Expires.Sub(start) * 3 / 4), expires: token.Expires,
			}, nil
		}}
	}
}

// toStatusError converts an *Error to a gRPC status, keeping its reason and metadata. This lets an
// error pass through a gRPC hook, for example from a failed login to the calls that need the token.
func toStatusError(err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}
	st := status.New(e.Code, e.Message)
	if e.Reason == "" {
		return st.Err()
	}
	if detailed, err := st.WithDetails(
		&errdetails.ErrorInfo{Reason: e.Reason, Domain: errorDomain, Metadata: e.Metadata}); err == nil {
		st = detailed
	}
	return st.Err()
}

// credential caches and renews the Client's bearer token. It is nil if the Client does not use
// tokens.
type credential struct {
	fetchToken func(context.Context, *Client) (cachedToken, error)
	// isReplaced, if not nil, reports whether fetchToken would now return another token.
	isReplaced func(secret.Text) bool

	mu                sync.Mutex
	cached            cachedToken
	renewDone         chan struct{} // closed when the renewal in flight ends; nil if there is none
	lastRenewErr      error         // error of the last renewal
	lastRenewFailedAt time.Time
	closed            bool
	// generation is a counter that increases whenever the token changes or is marked as rejected.
	// Calls and streams record it, so that they can tell later whether their token is still
	// current.
	generation atomic.Uint64
}

// cachedToken is a bearer token and the state that determines when to renew it.
type cachedToken struct {
	token     secret.Text
	fetchedAt time.Time
	renewAt   time.Time // when to renew
	expires   time.Time // zero if unknown
	// rejected is true if a node has rejected the token.
	rejected bool
	// isReplacement is true if the token was fetched because a node had rejected the previous one.
	isReplacement bool
}

func (h *cachedToken) usable(now time.Time) bool {
	return !h.fetchedAt.IsZero() && !h.rejected && (h.expires.IsZero() || now.Before(h.expires))
}

// token returns the current bearer token and the counter value that identifies it (see
// credential.generation). It blocks only if there is no valid token.
func (k *credential) token(ctx context.Context, c *Client) (secret.Text, uint64, error) {
	for {
		k.mu.Lock()
		now := time.Now()
		usable, pause := k.cached.usable(now), renewRetryDelay
		if usable {
			pause = tokenRefreshInterval
		}
		if k.closed {
			k.mu.Unlock()
			return secret.Text{}, 0, statusClosing.Err()
		}
		if k.renewDone == nil && !k.failedRecently(now, pause) && (!usable || !now.Before(k.cached.renewAt)) {
			done, isReplacement := make(chan struct{}), k.cached.rejected
			k.renewDone = done
			c.wg.Go(func() { k.renew(c, done, isReplacement) })
		}
		token, generation, renewDone, err := k.cached.token, k.generation.Load(), k.renewDone, k.lastRenewErr
		k.mu.Unlock()
		switch {
		case usable:
			return token, generation, nil
		case renewDone == nil:
			return secret.Text{}, generation, err
		}
		select {
		case <-renewDone:
		case <-ctx.Done():
			return secret.Text{}, generation, status.FromContextError(ctx.Err()).Err()
		}
	}
}

// failedRecently reports whether the last token renewal failed less than pause ago. The caller must
// hold mu.
func (k *credential) failedRecently(now time.Time, pause time.Duration) bool {
	return k.lastRenewErr != nil && now.Sub(k.lastRenewFailedAt) < pause
}

// close prevents further renewals.
func (k *credential) close() {
	if k != nil {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.closed = true
	}
}

// renew fetches a new token. It uses its own timeout, because the waiting calls may have shorter
// deadlines.
func (k *credential) renew(c *Client, done chan struct{}, isReplacement bool) {
	ctx, cancel := context.WithTimeout(c.ctx, c.opts.timeout)
	defer cancel()
	next, err := k.fetchToken(ctx, c)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.renewDone = nil
	defer close(done)
	if k.cached.rejected && !isReplacement && (err != nil || next.token.Reveal() == k.cached.token.Reveal()) {
		return // this poll began before the rejection, so it may have missed the replacement
	}
	if k.lastRenewErr = err; err != nil {
		k.lastRenewFailedAt = time.Now()
	} else {
		next.fetchedAt, next.isReplacement = time.Now(), isReplacement
		if next.token.Reveal() != k.cached.token.Reveal() {
			k.generation.Add(1)
		}
		k.cached = next
	}
}

// invalidateTokenForRetry is called when a node rejects a bearer token. generation identifies that
// token (see credential.generation). The result reports whether to retry the call with a new token.
// Before returning true, the method invalidates the rejected token if it is still cached, so that
// the retry fetches a new token.
func (k *credential) invalidateTokenForRetry(generation uint64) bool {
	if k == nil {
		return false
	}
	isReplaced := k.isCachedTokenReplaced()
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	if isReplaced {
		k.lastRenewErr = nil // the file was being replaced
	}
	switch {
	case k.failedRecently(now, renewRetryDelay) || k.cached.fetchedAt.IsZero():
		return false
	case k.generation.Load() != generation || k.cached.rejected:
		return true
	case k.isReplaced != nil && !isReplaced:
		return false
	case k.isReplaced == nil && k.cached.isReplacement && now.Sub(k.cached.fetchedAt) < renewRetryDelay:
		return false
	}
	k.cached.rejected = true
	k.generation.Add(1) // makes KV.Session streams reopen with a new token
	return true
}

// isCachedTokenReplaced reports whether a token file has a new token. The caller must not hold mu.
func (k *credential) isCachedTokenReplaced() bool {
	k.mu.Lock()
	token := k.cached.token
	k.mu.Unlock()
	return k.isReplaced != nil && k.isReplaced(token)
}

// currentGeneration returns the counter that identifies the current bearer token, or 0 if the
// Client does not use tokens.
func (k *credential) currentGeneration() uint64 {
	if k == nil {
		return 0
	}
	return k.generation.Load()
}

// attachToken adds the token to the outgoing metadata of ctx.
func (k *credential) attachToken(ctx context.Context, c *Client) (context.Context, uint64, error) {
	if k == nil {
		return ctx, 0, nil
	}
	token, generation, err := k.token(ctx, c)
	if err != nil {
		return ctx, generation, err
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token.Reveal()), generation, nil
}

// dialOptions returns dial options that attach the token to every call. Login needs no token, and
// KV.Session streams attach the token when they are opened.
func (k *credential) dialOptions(c *Client) []grpc.DialOption {
	if k == nil {
		return nil
	}
	return []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(func(
			ctx context.Context, method string, req, reply any, conn *grpc.ClientConn,
			invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			if method != pb.Cluster_Login_FullMethodName {
				var err error
				if ctx, _, err = k.attachToken(ctx, c); err != nil {
					return err
				}
			}
			return invoke(ctx, method, req, reply, conn, opts...)
		}),
		grpc.WithChainStreamInterceptor(func(
			ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
			open grpc.Streamer, opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			if method != pb.KV_Session_FullMethodName {
				var err error
				if ctx, _, err = k.attachToken(ctx, c); err != nil {
					return nil, err
				}
			}
			return open(ctx, desc, conn, method, opts...)
		}),
	}
}
