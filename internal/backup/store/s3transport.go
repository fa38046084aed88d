package store

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// minProgressBytes is how many bytes of a response must arrive within each stall timeout.
	// Without a minimum, a body that trickles in would never time out.
	minProgressBytes = 16 << 10
	// Bytes that an upload has sent may still be in socket buffers and proxies. The upload's stall
	// timeout is therefore extended by the time needed to deliver them, assuming at most
	// maxInFlightBytes and a rate of minUploadBytesPerSecond.
	minUploadBytesPerSecond = 256 << 10
	maxInFlightBytes        = 16 << 20
)

// errStalled matches the errors of requests that timed out.
var errStalled = errors.New("request timed out")

// newTransport returns an HTTP transport that trusts the public CAs and those in o.CAFile.
func newTransport(o Options) (*http.Transport, error) {
	t, err := minio.DefaultTransport(true)
	if err != nil {
		return nil, err
	}
	t.ResponseHeaderTimeout = 0 // stallDetectingTransport enforces the deadlines
	t.MaxIdleConnsPerHost = 64  // one read of the archive has this many requests in flight
	if o.dial != nil {
		t.DialContext = o.dial
	}
	if o.CAFile == "" {
		return t, nil
	}
	text, err := os.ReadFile(o.CAFile)
	if err != nil {
		return nil, fmt.Errorf("failed to read the CA file: %w", err)
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("the CA file %s contains no PEM certificates", o.CAFile)
	}
	t.TLSClientConfig.RootCAs = roots
	return t, nil
}

type stallTimeoutKey struct{}

func withStallTimeout(ctx context.Context, timeout time.Duration) context.Context {
	return context.WithValue(ctx, stallTimeoutKey{}, timeout)
}

func stallTimeout(ctx context.Context) time.Duration {
	if timeout, ok := ctx.Value(stallTimeoutKey{}).(time.Duration); ok {
		return timeout
	}
	return defaultRetryPolicy.maxStallTimeout
}

// stallDetectingTransport cancels a request that makes no progress for the stall timeout in its
// context, whether it is connecting, sending, awaiting the response or receiving. Only time spent
// waiting for the server counts, so objects may be of any size, and their producers and consumers
// may be slow.
type stallDetectingTransport struct {
	next          *http.Transport
	everResponded atomic.Bool // whether any request has received a response
}

// RoundTrip implements http.RoundTripper.
func (t *stallDetectingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	w := &watchdog{timeout: stallTimeout(req.Context())}
	w.ctx, w.cancel = context.WithCancelCause(req.Context())
	w.timer = time.AfterFunc(w.timeout, func() { w.cancel(errStalled) })
	req = req.WithContext(w.ctx)
	if req.Body != nil && req.Body != http.NoBody {
		req.Body = &watchedRequestBody{ReadCloser: req.Body, watchdog: w}
	}
	resp, err := t.next.RoundTrip(req)
	w.requestDone.Store(true)
	w.timer.Stop()
	if err != nil {
		err = w.translateError(err)
		w.cancel(nil)
		return nil, err
	}
	t.everResponded.Store(true)
	resp.Body = &watchedResponseBody{ReadCloser: resp.Body, watchdog: w}
	return resp, nil
}

// watchdog cancels one request when its timer fires.
type watchdog struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timeout time.Duration
	timer   *time.Timer
	// requestDone is set once the response headers have arrived or the request has failed. From
	// then on, reads of the request body must not stop or reset the timer.
	requestDone atomic.Bool
}

// translateError replaces the error of a request that the watchdog has canceled.
func (w *watchdog) translateError(err error) error {
	if errors.Is(context.Cause(w.ctx), errStalled) {
		return fmt.Errorf("%w: no progress for %v", errStalled, w.timeout)
	}
	return err
}

// watchedRequestBody restarts the watchdog's timer whenever an upload makes progress.
type watchedRequestBody struct {
	io.ReadCloser
	watchdog  *watchdog
	bytesSent int64
}

// Read implements io.Reader. net/http calls it only after the connection has accepted the previous
// bytes, so each call counts as progress and restarts the timer.
func (r *watchedRequestBody) Read(p []byte) (int, error) {
	if !r.watchdog.requestDone.Load() {
		r.watchdog.timer.Stop()
	}
	n, err := r.ReadCloser.Read(p)
	if r.bytesSent += int64(n); !r.watchdog.requestDone.Load() {
		r.watchdog.timer.Reset(r.watchdog.timeout + time.Duration(min(r.bytesSent, maxInFlightBytes))*time.Second/minUploadBytesPerSecond)
	}
	return n, err
}

// watchedResponseBody runs the watchdog's timer while a Read waits for the server.
type watchedResponseBody struct {
	io.ReadCloser
	watchdog *watchdog
	// bytesSinceReset counts the bytes received, and waitSinceReset is the time spent blocked in
	// Read. Both are reset when bytesSinceReset reaches minProgressBytes.
	bytesSinceReset int
	waitSinceReset  time.Duration
}

// Read implements io.Reader.
func (r *watchedResponseBody) Read(p []byte) (int, error) {
	start := time.Now()
	r.watchdog.timer.Reset(r.watchdog.timeout - r.waitSinceReset)
	n, err := r.ReadCloser.Read(p)
	r.watchdog.timer.Stop()
	r.waitSinceReset += time.Since(start)
	if r.bytesSinceReset += n; r.bytesSinceReset >= minProgressBytes {
		r.bytesSinceReset, r.waitSinceReset = 0, 0
	}
	if err != nil && !errors.Is(err, io.EOF) {
		err = r.watchdog.translateError(err)
	}
	return n, err
}

// Close implements io.Closer.
func (r *watchedResponseBody) Close() error {
	defer r.watchdog.cancel(nil)
	return r.ReadCloser.Close()
}
