package servercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/heap"
	"github.com/starling-db/starling/internal/base/sysmem"
	"github.com/starling-db/starling/internal/base/threads"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/telemetry"
)

// New returns the server command.
func New(env *cmdenv.Env) *cobra.Command {
	var flags *cmdenv.ServerFlags
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run a node",
		Long: `Run a node until SIGINT or SIGTERM. A setting is a flag (--client-addr), an environment variable
(STARLING_CLIENT_ADDR) or a key in the --config file (client-addr), in that order of precedence. To
bootstrap a cluster, give each initial node their number in --bootstrap-expect, and the same first
--join address. To add a node later, start it with --join, then run starling cluster join.`,
		Example: `  starling server --name a --dir /var/lib/starling --bootstrap-expect 1
  starling server --name b --dir /var/lib/starling --certs b --host 10.0.0.2 --join 10.0.0.1 --bootstrap-expect 3`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, warnings, err := flags.Load(env)
			if err != nil {
				return &cmdenv.UsageError{Err: err}
			}
			return serve(cmd.Context(), env, c, warnings)
		},
	}
	flags = cmdenv.AddServerFlags(cmd.Flags())
	return cmd
}

// serve runs one node until ctx is done or the node fails.
func serve(ctx context.Context, env *cmdenv.Env, c config.Config, flagWarnings []string) error {
	waits, err := parseWaitForOperator(env.Getenv(waitForOperatorEnv))
	if err != nil {
		return &cmdenv.UsageError{Err: err}
	}
	// The node must keep running if its log pipe or its terminal is closed.
	signal.Ignore(syscall.SIGPIPE)
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	defer signal.Stop(hangup)
	lines := telemetry.NewLineWriter(env.Err, func(w io.Writer) *slog.Logger { return telemetry.NewLogger(w, c) })
	defer lines.Close()
	log := telemetry.NewLogger(lines, c)
	for _, warning := range flagWarnings {
		log.Warn("ignored a flag", "problem", warning)
	}
	if err := abortOnCrash(env.Getenv("GOTRACEBACK")); err != nil {
		log.Warn("failed to disable core dumps; a crash may write data and keys to a core file", "error", err)
	}
	c, err = c.SizeCaches(heap.ServerGCPercent(), log)
	if err != nil {
		return wrapStartupError(c, log, err)
	}
	memory := newProcessMemory(c, pebbleUsesMalloc())
	memoryLimit, restoreSoftLimit := memory.applyLimit(sysmem.Read().Cgroup, os.Getenv("GOMEMLIMIT") != "", log)
	defer restoreSoftLimit()
	var background sync.WaitGroup
	defer background.Wait()
	if !heap.ConfiguredByEnv() {
		heapCtx, cancel := context.WithCancel(context.Background())
		defer cancel()
		background.Go(func() { heap.RunGCTuner(heapCtx, uint64(memory.external), memory.target) })
	}
	if err := threads.RaiseTimerSlack(); err != nil {
		log.Debug("failed to increase timer slack; CPU usage may be slightly higher", "error", err)
	}
	systemd := newSystemdNotifier(env, log)
	defer systemd.close()
	for {
		wiped, err := runNode(ctx, env, c, memory, memoryLimit, log, systemd, hangup)
		if waits && node.NeedsOperator(err) {
			waitForOperator(ctx, c, log, systemd, err)
		} else if c.WaitWhenRemoved && errors.Is(err, node.ErrRemoved) {
			log.Error("node was removed from the cluster; the process stays idle until it is stopped", "error", err)
			<-ctx.Done()
		}
		if err != nil { // systemctl status shows this until the next attempt
			systemd.notify("STATUS=" + strings.ReplaceAll(err.Error(), "\n", "; "))
		}
		if !wiped || err != nil {
			return err
		}
		log.Info("node has given up its data; restarting as a new node", "dir", c.Dir)
		if ctx.Err() != nil {
			return nil
		}
	}
}

// runNode runs a node until ctx is done or the node stops. wiped is true if the node had left the
// cluster and its data directory was wiped so that it can rejoin.
func runNode(
	ctx context.Context, env *cmdenv.Env, c config.Config, memory *processMemory, memoryLimit config.Bytes,
	log *slog.Logger, systemd *systemdNotifier, hangup <-chan os.Signal,
) (wiped bool, err error) {
	log.Info("starting node", "version", node.Version, "commit", cmdenv.Revision(), "dir", c.Dir)
	n, err := startWhenResolvable(ctx, node.Options{
		Config: c, Logger: log, Console: NewConsole, API: NewAPI, Tables: dynamodb.NewValidator(), MemoryLimit: memoryLimit,
		OnEncrypting: (&encryptionReporter{config: c, log: log, systemd: systemd}).report,
	})
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		log.Info("node stopped during startup", "reason", context.Cause(ctx))
		return false, nil
	}
	if err != nil {
		return false, wrapStartupError(c, log, err)
	}
	if err := recordCrashes(c.Dir, n.Logger()); err != nil {
		log.Warn("failed to open the crash report file", "error", err)
	}
	defer memory.followLeaves(n.Store().MerkleTrees().MemoryBytes)()
	for running := true; running; {
		// Report readiness to systemd as soon as the ports are open. Otherwise systemd would kill a
		// node that waits a long time for the other bootstrap nodes.
		systemd.notify("READY=1\nSTATUS=" + cmp.Or(n.NotReady(), "ready"))
		select {
		case <-systemd.tick:
			continue
		case <-hangup:
			n.Reload()
			continue
		case <-ctx.Done():
			log.Info("stopping node", "reason", context.Cause(ctx))
		case <-n.Done():
		}
		running = false
	}
	if ctx.Err() == nil {
		// With self-healing or --wipe-and-rejoin, Renew deletes the data of a removed node.
		if wiped, err := n.Renew(); wiped || err != nil {
			return wiped, err
		}
	}
	failure := n.Err()
	if !node.NeedsOperator(failure) { // systemd would kill a process that announces its end and then stays idle
		systemd.notify("STOPPING=1")
	}
	err = errors.Join(failure, CloseNode(n, c.DrainTimeout))
	if errors.Is(err, node.ErrDeparted) { // the node left the cluster, possibly during this shutdown
		env.Notef("starling: %v. You can delete the node's data directory, %s.", node.ErrDeparted, c.Dir)
		return false, nil
	}
	if err == nil {
		log.Info("node stopped")
	}
	return false, err
}

// wrapStartupError wraps an error that prevented the node from starting.
func wrapStartupError(c config.Config, log *slog.Logger, err error) error {
	// The returned error is printed as plain text, which a collector of JSON logs may drop, so log
	// it as JSON too.
	if c.LogFormat == config.LogJSON {
		log.Error("failed to start node", "error", err)
	}
	err = fmt.Errorf("failed to start node %s: %w", c.Name, err)
	if errors.Is(err, node.ErrUnprotected) { // systemd does not restart a node with an invalid setting
		return &cmdenv.UsageError{Err: err}
	}
	return err
}

// closeGracePeriod is how long a node may take to stop beyond its drain timeout.
const closeGracePeriod = 10 * time.Second

// CloseNode stops a node gracefully, allowing it the drain timeout plus closeGracePeriod. It
// creates its own context, because the context that the node ran under is usually canceled by now.
func CloseNode(n *node.Node, drain time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), drain+closeGracePeriod)
	defer cancel()
	return n.Close(ctx)
}
