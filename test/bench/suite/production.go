//go:build unix

package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/probe"
)

// productionMemoryMiB is the memory limit of a node in the Helm chart.
const productionMemoryMiB = 1024

// productionUser is the user who generates the load.
const productionUser = "bench"

// fullBackupTimeout limits the wait for the first full backup, which needs a watermark round.
const fullBackupTimeout = 2 * time.Minute

// limitMemoryScript shows a memory limit of $0 bytes to the command in its arguments, in the files of
// cgroup v2 and v1. It must run in a mount namespace of its own. Unlike a real cgroup, this needs no
// privileges, but the kernel does not enforce the limit: checkResidentMemory does.
const limitMemoryScript = `mount -t tmpfs none /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory &&
echo "$0" >/sys/fs/cgroup/memory.max && echo "$0" >/sys/fs/cgroup/memory/memory.limit_in_bytes && exec "$@"`

// productionCluster sets up a cluster for --production. It runs only the cluster's own binary, so that
// it also works with a release.
type productionCluster struct{ *spawn.Cluster }

func (c productionCluster) adminCerts() string { return filepath.Join(c.Dir, "certs") }

// userCerts returns the certificate directory of productionUser.
func (c productionCluster) userCerts() string { return filepath.Join(c.Dir, "user-certs") }

func (c productionCluster) archive() string { return filepath.Join(c.Dir, "archive") }

func (c productionCluster) archiveKey() string { return filepath.Join(c.Dir, "archive.key") }

// configure creates the certificates and the backup archive, and changes the commands of the nodes,
// which must not have started.
func (c productionCluster) configure(ctx context.Context) error {
	for _, n := range c.Servers {
		c.configureNode(n)
	}
	return c.run(ctx, nil,
		[]string{"cert", "init", "--cluster", c.Name, "--dir", c.adminCerts()},
		[]string{"cert", "client", productionUser, "--dir", c.adminCerts(), "--out", c.userCerts()},
		[]string{"backup", "init", c.archive(), "--key", c.archiveKey()})
}

func (c productionCluster) configureNode(n *spawn.Server) {
	n.Args = slices.Concat(
		[]string{"--map-root-user", "--mount", "sh", "-c", limitMemoryScript, fmt.Sprint(productionMemoryMiB << 20)},
		[]string{n.Binary}, n.Args,
		[]string{"--certs", c.adminCerts(), "--archive", c.archive(), "--archive-key", c.archiveKey()})
	n.Binary = "unshare"
}

// activate waits for the started nodes, grants the user's permissions and enables backups. It also
// waits for the first full backup, which would otherwise fall into one of the measurements.
func (c productionCluster) activate(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout+fullBackupTimeout)
	defer cancel()
	err := c.runAsAdmin(ctx,
		[]string{"health", "--wait", readyTimeout.String()},
		[]string{"user", "grant", productionUser, "read", "write", "delete", "manage", "--bucket", "*"},
		[]string{"user", "grant", productionUser, "view"},
		[]string{"backup", "enable"},
		[]string{"backup", "now"})
	if err != nil {
		return fmt.Errorf("%w\nthe log of %s ends:\n%s", err, c.Servers[0].Name, c.Servers[0].Tail(15))
	}
	return nil
}

func (c productionCluster) runAsAdmin(ctx context.Context, commands ...[]string) error {
	addrs := strings.Join(probe.ClientAddrs(c.Servers), ",")
	return c.run(ctx, []string{"--addr", addrs, "--cert-dir", c.adminCerts()}, commands...)
}

// run runs starling commands in order, each with the given additional flags.
func (c productionCluster) run(ctx context.Context, flags []string, commands ...[]string) error {
	for _, args := range commands {
		if err := runAndDecodeJSON(ctx, nil, c.Binary, slices.Concat(args, flags)...); err != nil {
			return fmt.Errorf("starling %s: %w", strings.Join(args, " "), err)
		}
	}
	return nil
}

// scrape returns a node's metrics, summed over their labels.
func (c productionCluster) scrape(ctx context.Context, n *spawn.Server) (bench.Metrics, error) {
	config, err := client.LoadTLS(c.userCerts())
	if err != nil {
		return nil, err
	}
	api := newAPIClient([]string{n.HTTP}, config, 1)
	defer api.http.CloseIdleConnections()
	resp, err := api.open(ctx, 0, apiRequest{method: http.MethodGet, path: "/metrics"})
	if err != nil {
		return nil, fmt.Errorf("read the metrics of %s: %w", n.Name, err)
	}
	defer resp.Body.Close()
	return bench.ParseMetrics(resp.Body)
}

// userTLS returns the TLS configuration of productionUser, or nil without --production.
func (s *suite) userTLS(store string) (*tls.Config, error) {
	if !s.opts.production {
		return nil, nil
	}
	return client.LoadTLS(productionCluster{s.clusters[store]}.userCerts())
}

// userFlags returns the flags with which a starling command acts as productionUser, if --production is set.
func (s *suite) userFlags(store string) []string {
	if !s.opts.production {
		return nil
	}
	return []string{"--cert-dir", productionCluster{s.clusters[store]}.userCerts()}
}

// checkResidentMemory returns an error if --production is set and a node exceeds its memory limit.
func (s *suite) checkResidentMemory(store string) error {
	if !s.opts.production {
		return nil
	}
	for _, pid := range s.pids(store) {
		if used := bench.ProcessMetrics(pid)["process_resident_memory_bytes"] / (1 << 20); used > productionMemoryMiB {
			return fmt.Errorf("a node uses %.0f MiB of memory, want at most %d MiB", used, productionMemoryMiB)
		}
	}
	return nil
}
