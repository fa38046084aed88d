package cmdenv

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/transport/nodehttp"
)

// HTTPClient is a client for the nodes' HTTP ports that uses the command's certificate or token.
type HTTPClient struct {
	client *http.Client
	scheme string
	token  *tokenFile // nil if the command has none
}

// NewHTTPClient returns an HTTP client for the nodes, with the given time limit for each request.
// Call it after Connect, which loads the token.
func (env *Env) NewHTTPClient(timeout time.Duration) (*HTTPClient, error) {
	// Keep-alives are disabled because each node receives only a few requests.
	transport := &http.Transport{DisableKeepAlives: true, DisableCompression: true}
	p := &HTTPClient{
		client: &http.Client{Timeout: timeout, Transport: transport}, scheme: "http", token: env.token,
	}
	if env.CertDir == "" {
		return p, nil
	}
	var err error
	p.scheme = "https"
	transport.TLSClientConfig, err = client.LoadTLS(env.CertDir)
	return p, err
}

// Get fetches a path from node n and returns the body, truncated to maxBytes. If the HTTP status is
// not 200, Get returns both the body and an error.
//
// A request can reach the wrong node if n advertises a loopback address or its address has been
// reused. If Get cannot confirm that the response came from n, it returns an error and no body.
func (p *HTTPClient) Get(ctx context.Context, n client.NodeStatus, path string, maxBytes int64) ([]byte, error) {
	if n.HTTPAddr == "" {
		return nil, errors.New("the node has no HTTP port")
	}
	var errs []error
	for _, addr := range httpAddrs(n) {
		header, body, err := p.fetch(ctx, addr, path, maxBytes)
		if header != nil {
			if header.Get(nodehttp.IDHeader) == n.ID.String() {
				return body, err
			}
			err = fmt.Errorf("the server at %s did not identify itself as this node; "+
				"check the node's --http-addr and --http-advertise", addr)
		}
		errs = append(errs, err)
	}
	return nil, errs[0] // the error for the advertised address
}

// httpAddrs returns the candidate addresses of n's HTTP port, in the order in which to try them. If
// the HTTP address has the same host as n.ClientAddr, that host may be a port forwarder that
// several nodes share. The host of n.PeerAddr is then added as a second candidate.
func httpAddrs(n client.NodeStatus) []string {
	addr := nodehttp.DialAddr(n.HTTPAddr, n.ClientAddr, n.PeerAddr)
	host, port, err := net.SplitHostPort(addr)
	peerHost := nodehttp.Host(n.PeerAddr)
	if err != nil || host != nodehttp.Host(n.ClientAddr) || peerHost == host || peerHost == "" {
		return []string{addr}
	}
	return []string{addr, net.JoinHostPort(peerHost, port)}
}

// fetch sends one request. header is nil if there was no response.
func (p *HTTPClient) fetch(
	ctx context.Context, addr, path string, maxBytes int64,
) (header http.Header, body []byte, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.scheme+"://"+addr+path, nil)
	if err != nil {
		return nil, nil, err
	}
	if p.token != nil {
		request.Header.Set("Authorization", "Bearer "+p.token.current().Reveal())
	}
	reply, err := p.client.Do(request)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, reply.Body.Close()) }()
	body, err = io.ReadAll(io.LimitReader(reply.Body, maxBytes))
	if reply.StatusCode != http.StatusOK {
		err = errors.Join(fmt.Errorf("%s at %s: %s", path, addr, reply.Status), err)
	}
	return reply.Header, body, err
}
