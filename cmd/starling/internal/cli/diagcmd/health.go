package diagcmd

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

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/transport/nodehttp"
	"github.com/starling-db/starling/node/config"
)

const (
	// healthTimeout is the time limit of a health check if --timeout is not given. It is short
	// because callers such as container readiness probes have their own timeouts, and the command
	// should finish first.
	healthTimeout = 3 * time.Second
	// maxProbeBodyBytes limits how many bytes of a node's response are shown.
	maxProbeBodyBytes = 4 << 10
)

// errNoResponse means that a port is unreachable or did not respond in time.
var errNoResponse = cmdenv.WithExitCode(errors.New("no response"), cmdenv.ExitConnect)

func healthCommand(env *cmdenv.Env) *cobra.Command {
	var httpAddr string
	var wait time.Duration
	var settled bool
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check whether nodes are ready to serve requests",
		Long: `Check whether nodes are ready to serve requests. The exit code is 0 if all are ready, 1 if a node is
not ready, and 3 if a node does not respond within --timeout (default 3s). Use --wait to retry.
A spare passes once it has found its cluster, although it serves no requests. A load balancer must
therefore probe /readyz instead.

With --addr or STARLING_ADDR, the command checks the client port of each listed node. With
--http-addr, it checks the HTTP port of one node and, if the node is not ready, reports why. Use
--http-addr in the health check of a container that has no other tools.

Flags take precedence over environment variables. STARLING_ADDR is ignored if you set
STARLING_HTTP_ADDR or pass --settled. If no address is set, the command checks the default HTTP
port. An HTTP address without a host refers to this machine. The command does not read the node's
configuration file, so pass --http-addr if the address is set there.

During a rolling restart, use --settled to find out when it is safe to restart the next node. A node
is considered settled once it has joined, reaches most members and is reached by them, has streamed or
rebuilt its replicas, and has caught up on the writes that it missed. It waits for those writes for at
most ten minutes. A spare is settled once it reaches most members. The check passes while another
member is down, but prints a warning.

For a node that uses TLS, pass --cert-dir, or set STARLING_CERTS to the value that the node uses.`,
		Example: `  starling health
  starling health --http-addr 10.0.0.2:7403 --timeout 1s
  starling health --http-addr 10.0.0.2:7403 --settled --wait 15m
  starling health --addr 10.0.0.2:7400,10.0.0.3:7400 --wait 1m`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if env.Timeout < 0 || wait < 0 {
				return cmdenv.Usagef("--timeout and --wait must not be negative (got %v and %v)", env.Timeout, wait)
			}
			probes, result, err := healthProbes(env, cmd, httpAddr, settled)
			if err != nil {
				return err
			}
			tlsConfig, err := probeTLSConfig(env)
			if err != nil {
				return err
			}
			lines := []string{"ready"}
			for _, p := range probes {
				response, err := retryProbe(cmd.Context(), env, wait, p.addr, tlsConfig, p.check)
				if err != nil {
					return err
				}
				lines = append(lines, strings.Split(response, "\n")[1:]...)
			}
			if env.Output == cmdenv.JSON {
				if len(lines) > 1 {
					result["warnings"] = lines[1:]
				}
				return env.WriteJSON(result)
			}
			_, err = fmt.Fprintln(env.Stdout, strings.Join(lines, "\n"))
			return err
		},
	}
	fallback := env.Getenv("STARLING_HTTP_ADDR")
	if fallback == "" {
		fallback = config.Default().HTTPAddr
	}
	cmd.Flags().StringVar(&httpAddr, "http-addr", fallback, "HTTP address of the node (env STARLING_HTTP_ADDR)")
	cmd.Flags().BoolVar(&settled, "settled", false,
		"also require the node to have caught up on the writes that it missed while down")
	cmd.Flags().DurationVar(&wait, "wait", 0, "how long to wait for the nodes to become ready")
	return cmd
}

// healthProbe is a health check of one port.
type healthProbe struct {
	addr  string
	check func(context.Context, string, *tls.Config) (response string, err error)
}

// healthProbes selects the ports to check from the flags and environment variables. It also returns
// the JSON object to print if all checks pass.
func healthProbes(
	env *cmdenv.Env, cmd *cobra.Command, httpAddr string, requireCaughtUp bool,
) ([]healthProbe, map[string]any, error) {
	addrFlag, httpFlag := cmdflag.Changed(cmd, "addr"), cmdflag.Changed(cmd, "http-addr")
	if addrFlag && !httpFlag && requireCaughtUp {
		return nil, nil, cmdenv.Usagef("--settled requires the HTTP port of a node: use --http-addr instead of --addr")
	}
	addrFromEnv := env.Getenv("STARLING_ADDR") != "" && !addrFlag &&
		!httpFlag && !requireCaughtUp && env.Getenv("STARLING_HTTP_ADDR") == ""
	var probes []healthProbe
	result := map[string]any{"ready": true}
	if addrFlag || addrFromEnv {
		addrs, err := env.Addrs()
		if err != nil {
			return nil, nil, err
		}
		for _, addr := range addrs {
			probes = append(probes, healthProbe{addr, probeGRPC})
		}
		result["addr"] = env.Addr
	}
	switch {
	case addrFromEnv:
		// No HTTP port is checked, but scripts expect the JSON output to have this field whenever
		// the --addr flag is not given.
		result["http_addr"] = ""
	case httpFlag || !addrFlag:
		addr, err := dialAddress(httpAddr)
		if err != nil {
			return nil, nil, err
		}
		p := healthProbe{addr, probeReady}
		if requireCaughtUp {
			p.check = probeCaughtUp
		}
		probes, result["http_addr"] = append(probes, p), addr
	}
	return probes, result, nil
}

// healthRetryInterval is the retry interval for --wait.
const healthRetryInterval = 100 * time.Millisecond

// retryProbe retries check until the node is ready or wait has elapsed, and returns the node's
// response. Each attempt has its own timeout.
func retryProbe(
	ctx context.Context, env *cmdenv.Env, wait time.Duration, addr string, tlsConfig *tls.Config,
	check func(context.Context, string, *tls.Config) (response string, err error),
) (response string, err error) {
	deadline := time.Now().Add(wait)
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, cmp.Or(env.Timeout, healthTimeout))
		response, err = check(attemptCtx, addr, tlsConfig)
		cancel()
		if err == nil || errors.As(err, new(*cmdenv.UsageError)) || time.Now().After(deadline) ||
			!workers.Sleep(ctx, healthRetryInterval) {
			return response, err
		}
	}
}

// probeTLSConfig returns the TLS configuration for health checks, or nil if no certificate
// directory is set. Health checks do not require a client certificate.
func probeTLSConfig(env *cmdenv.Env) (*tls.Config, error) {
	dir := cmp.Or(env.CertDir, env.Getenv("STARLING_CERTS"))
	if dir == "" {
		return nil, nil
	}
	if err := keyfile.CheckPath(dir); err != nil {
		return nil, cmdenv.Usagef("STARLING_CERTS: %w", err) // --cert-dir has passed this check already
	}
	text, err := os.ReadFile(filepath.Join(dir, certs.CACertFile))
	if err != nil {
		return nil, &cmdenv.UsageError{Err: err}
	}
	trust := identity.TrustPolicy{Roots: x509.NewCertPool(), Now: time.Now}
	trust.Roots.AppendCertsFromPEM(text)
	return identity.ClientTLSConfig(func() identity.TrustPolicy { return trust }), nil
}

// probeGRPC runs a gRPC health check against a node's client port.
func probeGRPC(ctx context.Context, addr string, tlsConfig *tls.Config) (response string, err error) {
	transport := insecure.NewCredentials()
	if tlsConfig != nil {
		transport = credentials.NewTLS(tlsConfig)
	}
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(transport), grpc.WithNoProxy())
	if err != nil {
		return "", cmdenv.Usagef("--addr %s: %w", addr, err)
	}
	health, response := healthpb.NewHealthClient(conn), "ready"
	reply, err := health.Check(ctx, &healthpb.HealthCheckRequest{})
	if err == nil && reply.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		// A node of release 0.8 does not know this name, and returns an error. The first reply then stands.
		if spare, err := health.Check(ctx, &healthpb.HealthCheckRequest{Service: nodehttp.SpareProbe}); err == nil {
			reply, response = spare, "ready\nnote: the node at "+addr+" "+nodehttp.SpareNote
		}
	}
	if err = errors.Join(err, conn.Close()); err != nil {
		return "", fmt.Errorf("%w from %s: %w", errNoResponse, addr, err)
	}
	if reply.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		return "", fmt.Errorf("the node at %s is not ready; to see why, run starling status --addr %s",
			addr, shellquote.Word(addr))
	}
	return response, nil
}

// dialAddress converts a listen address to an address that can be dialed from the same machine.
func dialAddress(listenAddr string) (string, error) {
	host, port, err := net.SplitHostPort(listenAddr)
	if err != nil {
		return "", cmdenv.Usagef("invalid --http-addr %q: must be host:port", listenAddr)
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

// probeReady requests a node's /readyz endpoint and returns the response body.
func probeReady(ctx context.Context, addr string, tlsConfig *tls.Config) (response string, err error) {
	return probeHTTP(ctx, addr, "/readyz?"+nodehttp.SpareProbe, "is not ready", tlsConfig)
}

// probeCaughtUp is like probeReady, but also requires the node to have caught up on the writes that
// it missed while it was down.
func probeCaughtUp(ctx context.Context, addr string, tlsConfig *tls.Config) (response string, err error) {
	return probeHTTP(ctx, addr, "/readyz?settled&complete&connected&"+nodehttp.SpareProbe, "is not settled", tlsConfig)
}

// probeHTTP requests a health endpoint, which responds with 503 and a reason if the check fails.
// failure is the phrase that describes the node in the resulting error, such as "is not ready".
func probeHTTP(ctx context.Context, addr, path, failure string, tlsConfig *tls.Config) (response string, err error) {
	scheme := "http"
	if tlsConfig != nil {
		scheme = "https"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+addr+path, nil)
	if err != nil {
		return "", cmdenv.Usagef("--http-addr %q: %w", addr, err)
	}
	// Bypass proxies: the node is nearby, and the response must come from the node itself.
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: tlsConfig}
	defer transport.CloseIdleConnections()
	reply, err := transport.RoundTrip(request)
	if err != nil {
		return "", fmt.Errorf("%w from %s: %w", errNoResponse, addr, err)
	}
	body, err := io.ReadAll(io.LimitReader(reply.Body, maxProbeBodyBytes))
	if err = errors.Join(err, reply.Body.Close()); err != nil {
		return "", fmt.Errorf("%w from %s: %w", errNoResponse, addr, err)
	}
	response = strings.TrimSpace(string(body))
	switch reply.StatusCode {
	case http.StatusOK:
		// Many web servers answer every path with 200.
		if first, _, _ := strings.Cut(response, "\n"); first != "ready" {
			return "", fmt.Errorf("%s is not the HTTP address of a Starling node: its response does not begin with \"ready\"", addr)
		}
		return response, nil
	case http.StatusServiceUnavailable:
		return "", fmt.Errorf("the node at %s %s: %s", addr, failure, response)
	case http.StatusUnauthorized:
		if tlsConfig == nil {
			return "", fmt.Errorf("%s returned HTTP status %s; if the node uses TLS, pass --cert-dir", addr, reply.Status)
		}
	}
	return "", fmt.Errorf("%s is not the HTTP address of a Starling node: the health check returned HTTP status %s",
		addr, reply.Status)
}
