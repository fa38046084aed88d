package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// pipeListener accepts in-memory connections, which work with the fake clock of synctest.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// withFakeClock runs test against a store that has the default time limits and is served by serve.
// If serve is nil, connections are refused.
func withFakeClock(t *testing.T, serve http.HandlerFunc, test func(*testing.T, *Store)) {
	_, o := startFakeS3(t, nil)
	synctest.Test(t, func(t *testing.T) {
		listener, server := make(pipeListener), &http.Server{Handler: serve}
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(listener) }) // fails when the server is closed
		o.retry, o.dial = retryPolicy{}, func(context.Context, string, string) (net.Conn, error) {
			if serve == nil {
				return nil, errors.New("connection refused")
			}
			near, far := net.Pipe()
			listener <- far
			return near, nil
		}
		defer func() {
			time.Sleep(time.Hour) // lets the handlers finish
			_ = server.Close()
			serving.Wait()
		}()
		test(t, mustOpen(t, "s3://vault?region=us-east-1&endpoint=http://127.0.0.1:9", o))
	})
}

func uploadOneByte(ctx context.Context, s *Store) error {
	return s.Create(ctx, "a", strings.NewReader("a"), 1)
}

func readMegabyte(ctx context.Context, s *Store) error {
	r, err := s.Read(ctx, "a", 0, 1<<20)
	if err == nil {
		_, err = io.Copy(io.Discard, r)
		err = errors.Join(err, r.Close())
	}
	return err
}

// sendSlowly responds with a megabyte, in pieces of the given size once a second.
func sendSlowly(piece int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		var from int
		_, _ = fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &from)
		w.Header().Set("Content-Length", fmt.Sprint(1<<20-from))
		w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-1048575/1048576", from))
		w.WriteHeader(http.StatusPartialContent)
		for sent := from; sent < 1<<20 && r.Context().Err() == nil; sent += piece {
			_, _ = w.Write(make([]byte, piece))
			_ = http.NewResponseController(w).Flush()
			time.Sleep(time.Second)
		}
	}
}

func TestTimeUntilFailure(t *testing.T) {
	unavailable := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }
	neverRespond := func(http.ResponseWriter, *http.Request) { time.Sleep(10 * time.Minute) }
	uploadLarge := func(ctx context.Context, s *Store) error {
		return s.Create(ctx, "a", strings.NewReader(strings.Repeat("a", maxBufferedBytes)), maxBufferedBytes)
	}
	for name, c := range map[string]struct {
		serve       http.HandlerFunc
		operation   func(context.Context, *Store) error
		failFast    bool
		least, most time.Duration
	}{
		"unavailable":           {unavailable, readMegabyte, false, time.Minute, time.Minute},
		"wrong address":         {nil, readMegabyte, false, 2 * time.Second, 2 * time.Second},
		"no response":           {neverRespond, readMegabyte, false, 10 * time.Second, 2 * time.Minute},
		"stalled body":          {sendSlowly(0), readMegabyte, false, time.Minute, 2 * time.Minute},
		"trickling body":        {sendSlowly(1), readMegabyte, false, time.Minute, 2 * time.Minute},
		"fast, unavailable":     {unavailable, uploadOneByte, true, 2 * time.Second, 2 * time.Second},
		"fast, no response":     {neverRespond, uploadOneByte, true, 3 * time.Second, 4 * time.Second},
		"fast, upload not read": {neverRespond, uploadLarge, true, 3 * time.Second, 4 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFakeClock(t, c.serve, func(t *testing.T, s *Store) {
				ctx, start := t.Context(), time.Now()
				if c.failFast {
					ctx = WithFailFast(ctx)
				}
				err := c.operation(ctx, s)
				if took := time.Since(start); err == nil || errors.Is(err, context.Canceled) || took < c.least || took > c.most {
					t.Errorf("after %v: %v", took, err)
				}
			})
		})
	}
}

func TestSlowTransfersDoNotTimeOut(t *testing.T) {
	var requests atomic.Int32
	withFakeClock(t, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		sendSlowly(4<<10)(w, r)
	}, func(t *testing.T, s *Store) {
		r, err := s.Read(t.Context(), "a", 0, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour) // the consumer is slow too
		if n, err := io.Copy(io.Discard, r); n != 1<<20 || errors.Join(err, r.Close()) != nil || requests.Load() != 1 {
			t.Errorf("read %d bytes with %d requests: %v", n, requests.Load(), err)
		}
	})
}

func TestFailFastAdaptsToASlowStore(t *testing.T) {
	var latency atomic.Int64
	withFakeClock(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		time.Sleep(time.Duration(latency.Load()) * time.Second)
	}, func(t *testing.T, s *Store) {
		for i, step := range []struct {
			latency int64
			ok      bool
		}{{8, false}, {8, false}, {8, true}, {8, true}, {0, true}, {8, false}} {
			latency.Store(step.latency)
			if err := uploadOneByte(WithFailFast(t.Context()), s); step.ok != (err == nil) {
				t.Errorf("upload %d: %v", i, err)
			}
		}
	})
}

func TestCancellationEndsTheBackoff(t *testing.T) {
	withFakeClock(t, nil, func(t *testing.T, s *Store) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		start := time.Now()
		err := uploadOneByte(ctx, s)
		if !errors.Is(err, context.Canceled) || time.Since(start) != time.Second {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
	})
}

func TestRetriesEndBeforeTheCallersDeadline(t *testing.T) {
	withFakeClock(t, nil, func(t *testing.T, s *Store) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := uploadOneByte(ctx, s); err == nil || !strings.Contains(err.Error(), "refused") || ctx.Err() != nil {
			t.Error(err)
		}
	})
}
