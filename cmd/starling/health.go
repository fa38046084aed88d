package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/starling-db/starling/internal/identity"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/node/certs"
	"github.com/starling-db/starling/node/config"
)

const (
	// healthTimeout is how long a node may take to say how it is, unless --timeout says otherwise: a probe must have its
	// answer before whoever runs it gives up.
	healthTimeout = 3 * time.Second
	// maxReason bounds what is shown of a node's reason.
	maxReason = 4 << 10
)

// errNoAnswer is an HTTP port that can't be reached, or doesn't answer in time.
var errNoAnswer = errors.New("no answer")

func (a *app) healthCommand() *cobra.Command {
	var httpAddr string
	var patience time.Duration
	var settled bool
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Ask nodes whether they take requests",
		Long: `Ask nodes whether they take requests: exit code 0 if they do, 1 if one says that it does not, 3 if one doesn't
answer within --timeout (3s). With --wait they have more time.

With --addr or STARLING_ADDR it asks the client ports of all these nodes. With --http-addr it asks the HTTP port of one
node, which also says why it takes no requests: that is for supervisors, above all in a container that has nothing but
this binary. A flag takes precedence over a variable, and STARLING_HTTP_ADDR or --settled over STARLING_ADDR. With none
of them it asks the default HTTP port. An HTTP address without a host means this machine. A node that has its address
from a configuration file needs --http-addr.

After a restart --settled also waits until the node has what was written while it was away, for ten minutes at most.
Then the next node can be restarted.

A node with TLS needs --cert-dir, or STARLING_CERTS as the node itself has it.`,
		Example: `  starling health
  starling health --http-addr 10.0.0.2:7403 --timeout 1s
  starling health --http-addr 10.0.0.2:7403 --settled --wait 15m
  starling health --addr 10.0.0.2:7400,10.0.0.3:7400 --wait 1m`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if a.timeout < 0 || patience < 0 {
				return misused("--timeout %v and --wait %v: neither may be negative", a.timeout, patience)
			}
			probes, told, err := a.healthProbes(cmd, httpAddr, settled)
			if err != nil {
				return err
			}
			security, err := a.probeTLS()
			if err != nil {
				return err
			}
			said := ""
			for _, p := range probes {
				if said, err = a.insist(cmd.Context(), patience, p.addr, security, p.ask); err != nil {
					return err
				}
			}
			if a.output == outputJSON {
				return a.writeJSON(told)
			}
			_, err = fmt.Fprintln(a.stdout, said)
			return err
		},
	}
	fallback := a.getenv("STARLING_HTTP_ADDR")
	if fallback == "" {
		fallback = config.Default().HTTPAddr
	}
	cmd.Flags().StringVar(&httpAddr, "http-addr", fallback, "HTTP address of the node (or STARLING_HTTP_ADDR)")
	cmd.Flags().BoolVar(&settled, "settled", false, "ask whether it has all that was written while it was away, too")
	cmd.Flags().DurationVar(&patience, "wait", 0, "for how long to ask again until they take requests")
	return cmd
}

// healthProbe is one port to ask.
type healthProbe struct {
	addr string
	ask  func(context.Context, string, *tls.Config) (said string, err error)
}

// healthProbes selects the ports to ask, and returns the JSON to print if all are ready.
func (a *app) healthProbes(cmd *cobra.Command, httpAddr string, settled bool) ([]healthProbe, map[string]any, error) {
	addrFlag, httpFlag := changed(cmd, "addr"), changed(cmd, "http-addr")
	if addrFlag && !httpFlag && settled {
		return nil, nil, misused("--settled needs the HTTP port of a node: give --http-addr in place of --addr")
	}
	byVariable := a.getenv("STARLING_ADDR") != "" && !addrFlag &&
		!httpFlag && !settled && a.getenv("STARLING_HTTP_ADDR") == ""
	var probes []healthProbe
	result := map[string]any{"ready": true}
	if addrFlag || byVariable {
		addrs, err := a.addrs()
		if err != nil {
			return nil, nil, err
		}
		for _, addr := range addrs {
			probes = append(probes, healthProbe{addr, askServing})
		}
		result["addr"] = a.addr
	}
	switch {
	case byVariable:
		result["http_addr"] = "" // scripts can rely on this field whenever they omit --addr
	case httpFlag || !addrFlag:
		addr, err := dialled(httpAddr)
		if err != nil {
			return nil, nil, err
		}
		p := healthProbe{addr, askReady}
		if settled {
			p.ask = askSettled
		}
		probes, result["http_addr"] = append(probes, p), addr
	}
	return probes, result, nil
}

// healthPause is between two questions under --wait.
const healthPause = 100 * time.Millisecond

// insist asks until a node is ready, for as long as there is patience, and each time within the time limit of a call. It returns what the
// node says.
func (a *app) insist(
	ctx context.Context, patience time.Duration, addr string, security *tls.Config, ask func(context.Context, string, *tls.Config) (said string, err error),
) (said string, err error) {
	until := time.Now().Add(patience)
	for {
		once, cancel := context.WithTimeout(ctx, cmp.Or(a.timeout, healthTimeout))
		said, err = ask(once, addr, security)
		cancel()
		if err == nil || errors.As(err, new(*usageError)) || time.Now().After(until) || !workers.Sleep(ctx, healthPause) {
			return said, err
		}
	}
}

// probeTLS is for nodes with TLS; nil where no certificates are named. A node says whether it is well without knowing who asks.
func (a *app) probeTLS() (*tls.Config, error) {
	dir := cmp.Or(a.certDir, a.getenv("STARLING_CERTS"))
	if dir == "" {
		return nil, nil
	}
	text, err := os.ReadFile(filepath.Join(dir, certs.AuthorityCert))
	if err != nil {
		return nil, &usageError{err: err}
	}
	trust := identity.Trust{Roots: x509.NewCertPool(), Now: time.Now}
	trust.Roots.AppendCertsFromPEM(text)
	return identity.Dialing(func() identity.Trust { return trust }), nil
}

// askServing asks the client port of a node.
func askServing(ctx context.Context, addr string, security *tls.Config) (said string, err error) {
	transport := insecure.NewCredentials()
	if security != nil {
		transport = credentials.NewTLS(security)
	}
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(transport), grpc.WithNoProxy())
	if err != nil {
		return "", misused("--addr %s: %w", addr, err)
	}
	reply, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	if err = errors.Join(err, conn.Close()); err != nil {
		return "", fmt.Errorf("%w from %s: %w", errNoAnswer, addr, err)
	}
	if reply.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		return "", fmt.Errorf("the node at %s takes no requests yet: starling status --addr %s says why", addr, addr)
	}
	return "ready", nil
}

// dialled is where a listener can be reached from its own machine.
func dialled(listening string) (string, error) {
	host, port, err := net.SplitHostPort(listening)
	if err != nil {
		return "", misused("--http-addr %q: give host:port", listening)
	}
	ip, err := netip.ParseAddr(host)
	switch {
	case host == "" || err == nil && ip.Unmap() == netip.IPv4Unspecified():
		host = "127.0.0.1"
	case err == nil && ip.IsUnspecified():
		host = "::1"
	}
	return net.JoinHostPort(host, port), nil
}

// askReady asks a node's /readyz, and returns what it says.
func askReady(ctx context.Context, addr string, security *tls.Config) (said string, err error) {
	return askProbe(ctx, addr, "/readyz", "takes no requests", security)
}

func askSettled(ctx context.Context, addr string, security *tls.Config) (said string, err error) {
	return askProbe(ctx, addr, "/readyz?settled", "is not settled", security)
}

// askProbe asks for a path that a node answers with 503 and a reason while it is not as it should be.
func askProbe(ctx context.Context, addr, path, not string, security *tls.Config) (said string, err error) {
	scheme := "http"
	if security != nil {
		scheme = "https"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+addr+path, nil)
	if err != nil {
		return "", misused("--http-addr %q: %w", addr, err)
	}
	// No proxy: the node is near, and a proxy's answer would not be its own.
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: security}
	defer transport.CloseIdleConnections()
	reply, err := transport.RoundTrip(request)
	if err != nil {
		return "", fmt.Errorf("%w from %s: %w", errNoAnswer, addr, err)
	}
	body, err := io.ReadAll(io.LimitReader(reply.Body, maxReason))
	if err = errors.Join(err, reply.Body.Close()); err != nil {
		return "", fmt.Errorf("%w from %s: %w", errNoAnswer, addr, err)
	}
	said = strings.TrimSpace(string(body))
	switch reply.StatusCode {
	case http.StatusOK:
		return said, nil
	case http.StatusServiceUnavailable:
		return "", fmt.Errorf("the node at %s %s: %s", addr, not, said)
	}
	return "", fmt.Errorf("%s is no node's HTTP port: it answers %s", addr, reply.Status)
}
