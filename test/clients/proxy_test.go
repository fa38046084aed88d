//go:build unix

package clients

import (
	"bytes"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// errDropped makes a proxy close the library's connection without a reply.
var errDropped = errors.New("dropped")

// upstream never reuses a connection, because net/http would then resend requests by itself.
var upstream = &http.Transport{DisableKeepAlives: true}

// attempt is a request that a proxy has received.
type attempt struct {
	*http.Request
	node    int
	body    []byte
	arrived time.Time
}

func (a attempt) forward() (*http.Response, error) {
	r := a.Clone(a.Context())
	if len(a.body) > 0 {
		r.Body = io.NopCloser(bytes.NewReader(a.body))
	}
	return upstream.RoundTrip(r)
}

// forwardAndDrop passes an error on to the library, but drops the reply to a request that succeeded.
func (a attempt) forwardAndDrop() (*http.Response, error) {
	reply, err := a.forward()
	if err != nil || reply.StatusCode >= 300 {
		return reply, err
	}
	_ = reply.Body.Close()
	return nil, errDropped
}

// stall neither forwards nor answers the request.
func (a attempt) stall() (*http.Response, error) {
	<-a.Context().Done()
	return nil, a.Context().Err()
}

var batchRequestID = regexp.MustCompile(`"request_id": ?"[^"]+"`)

// identity returns the text by which nodes recognize the retries of a write. It is empty for a read.
func (a attempt) identity() string {
	query := a.URL.Query()
	return a.Header.Get("Idempotency-Key") + query.Get("writer") + query.Get("sequence") +
		strings.Join(batchRequestID.FindAllString(string(a.body), -1), "")
}

// interceptor decides the fate of each request, except for those of discovery.
type interceptor func(attempt) (*http.Response, error)

// proxies has an HTTP proxy for each node. Discovery through them returns their own addresses, so
// tests can share a cluster and still have separate faults.
type proxies struct {
	servers     []*httptest.Server
	urls        []string
	addresses   *strings.Replacer
	connections atomic.Int64 // accepted so far

	mu          sync.Mutex
	interceptor interceptor
	attempts    []attempt
}

func startProxies(t *testing.T, nodes ...string) *proxies {
	p := &proxies{interceptor: attempt.forward}
	var replacements []string
	for i, address := range nodes {
		server := httptest.NewUnstartedServer(&httputil.ReverseProxy{
			Rewrite:      func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", address },
			Transport:    nodeTransport{p, i},
			ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
			ErrorLog:     log.New(io.Discard, "", 0),
		})
		server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				p.connections.Add(1)
			}
		}
		p.servers = append(p.servers, server)
		replacements = append(replacements, `"`+address+`"`, `"`+server.Listener.Addr().String()+`"`)
	}
	p.addresses = strings.NewReplacer(replacements...)
	for i, server := range p.servers {
		server.Start()
		p.urls = append(p.urls, server.URL)
		t.Cleanup(func() { p.stop(i) })
	}
	return p
}

func (p *proxies) hosts() (addresses []string) {
	for _, server := range p.servers {
		addresses = append(addresses, server.Listener.Addr().String())
	}
	return addresses
}

// stop makes a node's proxy refuse connections.
func (p *proxies) stop(node int) {
	_ = p.servers[node].Config.Close() // unlike the next call, it ends the requests in flight
	p.servers[node].Close()
}

func (p *proxies) breakConnections() {
	for _, server := range p.servers {
		server.CloseClientConnections()
	}
}

// intercept sets the interceptor, and forgets the earlier attempts.
func (p *proxies) intercept(i interceptor) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.interceptor, p.attempts = i, nil
}

func (p *proxies) seen() []attempt {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.attempts)
}

// during returns the attempts that arrive while calls runs.
func (p *proxies) during(calls func()) []attempt {
	before := len(p.seen())
	calls()
	return p.seen()[before:]
}

type nodeTransport struct {
	*proxies
	node int
}

func (p nodeTransport) RoundTrip(r *http.Request) (_ *http.Response, err error) {
	a := attempt{Request: r, node: p.node, arrived: time.Now()}
	if r.URL.Path == "/v1/cluster" {
		return p.discover(a)
	}
	if r.Body != nil {
		if a.body, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
	}
	p.mu.Lock()
	p.attempts = append(p.attempts, a)
	intercept := p.interceptor
	p.mu.Unlock()
	return intercept(a)
}

func (p *proxies) discover(a attempt) (*http.Response, error) {
	reply, err := a.forward()
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(reply.Body)
	if err := errors.Join(err, reply.Body.Close()); err != nil {
		return nil, err
	}
	return respond(reply.StatusCode, reply.Header.Get("Content-Type"), p.addresses.Replace(string(body)))
}

func respond(status int, contentType, body string) (*http.Response, error) {
	return &http.Response{
		StatusCode: status, Header: http.Header{"Content-Type": {contentType}},
		ContentLength: int64(len(body)), Body: io.NopCloser(strings.NewReader(body)),
	}, nil
}

// afterLostReply drops the first successful reply, and passes all later attempts to next.
func afterLostReply(next interceptor) interceptor {
	var lost atomic.Bool
	return func(a attempt) (*http.Response, error) {
		if lost.Load() {
			return next(a)
		}
		reply, err := a.forwardAndDrop()
		if err == errDropped {
			lost.Store(true)
		}
		return reply, err
	}
}

// atFirst passes the first n attempts to an interceptor, and forwards the others.
func atFirst(n int64, first interceptor) interceptor {
	var count atomic.Int64
	return func(a attempt) (*http.Response, error) {
		if count.Add(1) <= n {
			return first(a)
		}
		return a.forward()
	}
}
