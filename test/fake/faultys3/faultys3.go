// Package faultys3 runs an in-memory S3 server behind a proxy that injects faults. Both listen on
// loopback.
package faultys3

import (
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// Fault is a kind of failure that the proxy injects into a request.
type Fault int

// The faults from SlowDown to TruncateResponse fail a request at once. Hang and Stall block it until the
// client gives up.
const (
	None             Fault = iota
	SlowDown               // respond with status 503
	InternalError          // respond with status 500
	Disconnect             // read half of the request, then close the connection
	LoseResponse           // forward the request, then close the connection
	TruncateResponse       // send half of the response body, then close the connection
	Hang                   // read the request and never respond
	Stall                  // send half of the response body and nothing more
)

// Server is an S3 server with one bucket.
type Server struct {
	// ArchiveURL is the archive location, and Credentials is a file with dummy keys.
	ArchiveURL, Credentials string

	backend     *httptest.Server
	proxy       *httptest.Server
	mu          sync.Mutex
	chooseFault func(*http.Request) Fault
	counts      Counts
}

// Counts are the numbers of requests that the proxy has received and has injected faults into.
type Counts struct{ Requests, Faults int }

// Start starts a server, which stops when the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	objects := s3mem.New()
	if err := objects.CreateBucket("vault"); err != nil {
		t.Fatal(err)
	}
	s := &Server{backend: httptest.NewServer(gofakes3.New(objects).Server()), Credentials: filepath.Join(t.TempDir(), "credentials")}
	proxy := httptest.NewServer(http.HandlerFunc(s.serve))
	s.proxy = proxy
	t.Cleanup(func() {
		proxy.CloseClientConnections()
		proxy.Close()
		s.backend.Close()
	})
	s.ArchiveURL = "s3://vault/archive?region=us-east-1&endpoint=" + proxy.URL
	if err := os.WriteFile(s.Credentials, []byte("[default]\naws_access_key_id = dummy\naws_secret_access_key = dummy\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return s
}

// CloseConnections closes all client connections, including idle ones.
func (s *Server) CloseConnections() { s.proxy.CloseClientConnections() }

// Inject makes choose select the fault of each request, and resets the counts. choose is called
// under a lock. If it is nil, no faults are injected.
func (s *Server) Inject(choose func(*http.Request) Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.chooseFault, s.counts = choose, Counts{}
}

// Counts returns the counts since the last call of Inject.
func (s *Server) Counts() Counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.counts
}

// Sequence injects the given faults into consecutive requests, and none after that.
func Sequence(faults ...Fault) func(*http.Request) Fault {
	return func(*http.Request) (f Fault) {
		if len(faults) > 0 {
			f, faults = faults[0], faults[1:]
		}
		return f
	}
}

// OneIn injects a random immediate fault into one random request out of every n.
func OneIn(n int, seed uint64) func(*http.Request) Fault {
	rng, i, chosen := rand.New(rand.NewPCG(seed, 0)), -1, 0
	return func(*http.Request) Fault {
		if i = (i + 1) % n; i == 0 {
			chosen = rng.IntN(n)
		}
		if i != chosen {
			return None
		}
		return SlowDown + Fault(rng.IntN(int(TruncateResponse)))
	}
}

func (s *Server) nextFault(r *http.Request) (f Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.chooseFault != nil {
		f = s.chooseFault(r)
	}
	if s.counts.Requests++; f != None {
		s.counts.Faults++
	}
	return f
}

// serve handles a request to the proxy. It ignores write errors, which only mean that the client
// has disconnected.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	switch fault := s.nextFault(r); fault {
	case SlowDown:
		writeS3Error(w, http.StatusServiceUnavailable, "SlowDown")
	case InternalError:
		writeS3Error(w, http.StatusInternalServerError, "InternalError")
	case Disconnect:
		_, _ = io.CopyN(io.Discard, r.Body, r.ContentLength/2)
		panic(http.ErrAbortHandler)
	case Hang:
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	default:
		s.forward(w, r, fault)
	}
}

func writeS3Error(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>injected %[1]s</Message></Error>", code)
}

func (s *Server) forward(w http.ResponseWriter, r *http.Request, fault Fault) {
	out := r.Clone(r.Context())
	out.RequestURI, out.URL.Scheme, out.URL.Host = "", "http", s.backend.Listener.Addr().String()
	resp, err := s.backend.Client().Transport.RoundTrip(out)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	defer func() { _ = resp.Body.Close() }()
	if fault == LoseResponse || fault != None && resp.ContentLength == 0 { // there is no body to cut
		abort(r, fault)
	}
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	if fault == None {
		if _, err := io.Copy(w, resp.Body); err != nil {
			panic(http.ErrAbortHandler)
		}
		return
	}
	half := resp.ContentLength / 2
	if resp.ContentLength < 0 {
		half = 1 << 10 // net/http omits Content-Length only for larger bodies
	}
	_, _ = io.CopyN(w, resp.Body, half)
	_ = http.NewResponseController(w).Flush()
	abort(r, fault)
}

// abort closes the connection. For Stall, it first waits until the client cancels the request.
func abort(r *http.Request, fault Fault) {
	if fault == Stall {
		<-r.Context().Done()
	}
	panic(http.ErrAbortHandler)
}
