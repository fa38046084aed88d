package store

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"
)

// retryPolicy holds the time limits of S3 requests.
type retryPolicy struct {
	// The backoff starts at minBackoff and doubles up to maxBackoff.
	minBackoff, maxBackoff time.Duration
	// retryBudget is how long an operation is retried after its first failure. shortRetryBudget
	// replaces it under WithFailFast, and for failures that are more likely to be a configuration
	// error.
	retryBudget, shortRetryBudget time.Duration
	// stallTimeout is how long a request may stall; see stallDetectingTransport. shortStallTimeout
	// replaces it under WithFailFast. Both double after each stall, up to maxStallTimeout, so that
	// a slow store still works.
	stallTimeout, shortStallTimeout, maxStallTimeout time.Duration
}

var defaultRetryPolicy = retryPolicy{
	minBackoff: 20 * time.Millisecond, maxBackoff: 2 * time.Second,
	retryBudget: time.Minute, shortRetryBudget: 2 * time.Second,
	stallTimeout: 10 * time.Second, shortStallTimeout: 3 * time.Second, maxStallTimeout: time.Minute,
}

type failFastKey struct{}

// WithFailFast returns a context under which S3 operations give up after a few seconds without
// progress instead of a minute. It is for callers that retry on their own and must report failures
// promptly.
func WithFailFast(ctx context.Context) context.Context {
	return context.WithValue(ctx, failFastKey{}, true)
}

func isFailFast(ctx context.Context) bool { return ctx.Value(failFastKey{}) != nil }

// failureKind determines whether a failed request is retried.
type failureKind int

const (
	failurePermanent      failureKind = iota // not retried
	failureMaybeTransient                    // retried for retryPolicy.shortRetryBudget
	failureTransient                         // retried for retryPolicy.retryBudget
)

// classifiedError attaches an explicit failureKind to an error, so that classify does not have to
// infer one.
type classifiedError struct {
	error
	kind failureKind
}

// Unwrap returns the underlying error.
func (e classifiedError) Unwrap() error { return e.error }

// classifyError returns the kind of a request's error. Errors without a response are transient,
// except for TLS misconfiguration.
func classifyError(err error) failureKind {
	if c, ok := errors.AsType[classifiedError](err); ok {
		return c.kind
	}
	if r, ok := errors.AsType[minio.ErrorResponse](err); ok {
		switch r.Code {
		case "RequestTimeout", "IncompleteBody", "BadDigest", "OperationAborted", "ConditionalRequestConflict",
			"SlowDown", "Throttling", "ThrottlingException", "RequestLimitExceeded", "RequestThrottled",
			"InternalError": // the completion of a multipart upload can report this with status 200
			return failureTransient
		}
		return classifyStatus(r.StatusCode)
	}
	if errors.As(err, new(*tls.CertificateVerificationError)) || errors.Is(err, http.ErrSchemeMismatch) {
		return failurePermanent
	}
	return failureTransient
}

func classifyStatus(status int) failureKind {
	switch status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return failureTransient
	case http.StatusNotImplemented, http.StatusHTTPVersionNotSupported, http.StatusInsufficientStorage:
		return failurePermanent
	}
	if status >= http.StatusInternalServerError {
		return failureTransient
	}
	return failurePermanent
}

// isCredentialsRejected reports whether the store found the credentials expired or revoked.
func isCredentialsRejected(err error) bool {
	switch minio.ToErrorResponse(err).Code {
	case "ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired", "InvalidToken", "InvalidAccessKeyId":
		return true
	}
	return false
}

// retry calls request until it succeeds, fails permanently or exhausts the retry budget. request
// must be idempotent and must use the context that it is given. Every S3 request goes through retry
// or a retrier, which also load the credentials.
func (b *s3Backend) retry(ctx context.Context, request func(context.Context) error) error {
	return b.newRetrier(ctx).run(request)
}

// retrier holds the retry state of one operation. It uses exponential backoff with jitter.
type retrier struct {
	backend      *s3Backend
	ctx          context.Context
	stallTimeout time.Duration
	// The remaining fields describe the failures since the operation last made progress.
	// credentialsReloaded is set if the credentials were reloaded in that time.
	numFailures         int
	firstFailure        time.Time
	backoff             time.Duration
	credentialsReloaded bool
}

func (b *s3Backend) newRetrier(ctx context.Context) *retrier {
	r := &retrier{backend: b, ctx: ctx, stallTimeout: b.policy.stallTimeout}
	if isFailFast(ctx) {
		r.stallTimeout = cmp.Or(time.Duration(b.failFastTimeout.Load()), b.policy.shortStallTimeout)
	}
	return r
}

func (r *retrier) run(request func(context.Context) error) error {
	redirected := false
	for {
		start := time.Now()
		region := r.backend.client.Load().region
		ctx := withStallTimeout(r.ctx, r.stallTimeout)
		used, err := r.backend.credentials.ensureValid(ctx)
		if err == nil {
			err = request(ctx)
		}
		if err == nil {
			if isFailFast(r.ctx) && time.Since(start) < r.backend.policy.shortStallTimeout {
				r.backend.failFastTimeout.Store(0)
			}
			return nil
		}
		if !redirected && r.backend.followRedirect(err, region) {
			redirected = true
			continue
		}
		if isCredentialsRejected(err) && !r.credentialsReloaded {
			if r.credentialsReloaded = true; r.backend.credentials.reloadRejected(ctx, used) {
				continue
			}
		}
		if err := r.backOffOrFail(err); err != nil {
			return err
		}
	}
}

// resetBackoff restarts the retry budget and the backoff.
func (r *retrier) resetBackoff() { r.numFailures, r.credentialsReloaded = 0, false }

// backOffOrFail records a failure and sleeps until the next attempt. If the operation should not be
// retried, backOffOrFail returns its final error.
//
// For a transient failure, that error includes the text of cause but does not wrap it. The error of
// a broken connection can match io.EOF or io.ErrUnexpectedEOF, which callers would mistake for a
// truncated object.
func (r *retrier) backOffOrFail(cause error) error {
	if err := r.ctx.Err(); err != nil {
		return err
	}
	p, kind := r.backend.policy, classifyError(cause)
	if kind == failurePermanent {
		return cause
	}
	if r.numFailures++; r.numFailures == 1 {
		r.firstFailure, r.backoff = time.Now(), p.minBackoff
	}
	stalled := errors.Is(cause, errStalled)
	if stalled {
		r.stallTimeout = min(2*r.stallTimeout, p.maxStallTimeout)
	}
	budget := p.retryBudget
	// If the endpoint has never responded, its address is probably wrong.
	if kind == failureMaybeTransient || isFailFast(r.ctx) || !r.backend.transport.everResponded.Load() {
		budget = p.shortRetryBudget
	}
	if stalled && isFailFast(r.ctx) {
		r.backend.failFastTimeout.Store(int64(r.stallTimeout))
		budget = 0
	}
	// Spend at most half of the time until the deadline on retries. The caller needs the rest to
	// report the cause, or to respond without the store.
	if deadline, ok := r.ctx.Deadline(); ok {
		budget = min(budget, deadline.Sub(r.firstFailure)/2)
	}
	remaining := budget - time.Since(r.firstFailure)
	if remaining <= 0 {
		return retriesExhaustedError(cause, r.numFailures)
	}
	pause := time.NewTimer(min(r.backoff/2+rand.N(r.backoff/2+1), remaining))
	defer pause.Stop()
	r.backoff = min(2*r.backoff, p.maxBackoff)
	select {
	case <-pause.C:
		return nil
	case <-r.ctx.Done():
		return fmt.Errorf("%w; last error: %s", r.ctx.Err(), cause.Error())
	}
}

// retriesExhaustedError returns the error of an operation whose retries have all failed.
func retriesExhaustedError(cause error, attempts int) error {
	switch {
	case errors.Is(cause, ErrDenied):
		return cause
	case attempts == 1:
		return errors.New(cause.Error())
	}
	return fmt.Errorf("request failed %d times: %s", attempts, cause.Error())
}
