package servercmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
)

const (
	// resolveTimeout is how long the server waits for its own host names to resolve. It is longer
	// than the 30 s for which the DNS server of Kubernetes caches a missing name, and shorter than
	// systemd's default start timeout of 90 s.
	resolveTimeout = time.Minute
	// resolveInterval is the time between lookups.
	resolveInterval = time.Second
)

// hostResolver looks up host names. *net.Resolver implements it.
type hostResolver interface {
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// startWhenResolvable starts a node once its own host names resolve. The DNS record of a pod or a
// container often appears only after its process has started.
func startWhenResolvable(ctx context.Context, o node.Options) (*node.Node, error) {
	names, deadline := o.Config.OwnHostNames(), time.Now().Add(resolveTimeout)
	for {
		if err := awaitHostNamesResolved(ctx, net.DefaultResolver, names, deadline, o.Logger); err != nil {
			return nil, err
		}
		// node.Start resolves the names again, and may ask a different DNS server that does not
		// have the record yet. Retry if it fails for that reason.
		n, err := node.Start(ctx, o)
		lookup, failed := errors.AsType[*net.DNSError](err)
		if !failed || !slices.ContainsFunc(names, func(n config.HostName) bool { return n.Host == lookup.Name }) ||
			time.Until(deadline) < 2*resolveInterval || !workers.Sleep(ctx, resolveInterval) {
			return n, err
		}
	}
}

// awaitHostNamesResolved returns when all names resolve. It fails at the deadline or when ctx is
// done.
func awaitHostNamesResolved(
	ctx context.Context, resolver hostResolver, names []config.HostName, deadline time.Time, log *slog.Logger,
) error {
	waitCtx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for _, name := range names {
		_, err := resolver.LookupHost(waitCtx, name.Host)
		if err != nil && waitCtx.Err() == nil {
			log.Warn("waiting for a host name to resolve", "setting", name.Setting, "host", name.Host,
				"timeout", time.Until(deadline).Round(time.Second), "error", err)
		}
		for err != nil && workers.Sleep(waitCtx, resolveInterval) {
			_, err = resolver.LookupHost(waitCtx, name.Host)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			return fmt.Errorf("%s: host name %s did not resolve within %s: %w; check the name or use an IP address",
				name.Setting, name.Host, resolveTimeout, err)
		}
	}
	return nil
}
