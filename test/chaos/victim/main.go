//go:build unix

// Command victim is `starling server` with fault injection, for tests only. It runs the same node
// with the same arguments, and reads disk and network faults from stdin (see test/chaos/seam). It
// starts the node after the first settings arrive and exits when stdin closes.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/telemetry"
	"github.com/starling-db/starling/test/chaos/seam"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "victim:", err)
		os.Exit(1)
	}
}

// closeGrace is the time allowed for shutdown in addition to the drain timeout.
const closeGrace = 10 * time.Second

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	inspect := make(chan os.Signal, 1)
	signal.Notify(inspect, syscall.SIGUSR1)
	flags := pflag.NewFlagSet("victim", pflag.ContinueOnError)
	config.AddFlags(flags)
	if err := flags.Parse(os.Args[1:]); err != nil {
		return err
	}
	c, err := config.Load(flags, nil, "")
	if err != nil {
		return err
	}
	seams := seam.New()
	configured, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- seams.Serve(os.Stdin, os.Stdout, func() { close(configured) }) }() // runs until the process exits
	select {
	case <-configured:
	case err := <-ended:
		return fmt.Errorf("stdin closed before the first settings arrived: %w", err)
	case <-ctx.Done():
		return ctx.Err()
	}
	log := telemetry.NewLogger(os.Stderr, c)
	gossip, _, err := membership.Listen(ctx, c.GossipAddr, log)
	if err != nil {
		return err
	}
	n, err := node.Start(ctx, node.Options{
		Config: c, Logger: log, FS: seams.WrapFS(vfs.Default),
		Dial: seams.Dial, GossipTransport: seams.WrapGossip(gossip),
		TransactionObserver: seams,
	})
	if err != nil {
		return err // do not shut gossip down: that would block on unread packets, and the process is exiting
	}
	for {
		select {
		case <-inspect:
			if err := writeInspection(ctx, n, seam.InspectionPath(c.Dir)); err != nil {
				log.Warn("failed to inspect transactions", "error", err)
			}
			continue
		case <-ctx.Done():
		case <-n.Done():
		case err = <-ended:
		}
		break
	}
	closing, cancel := context.WithTimeout(context.Background(), c.DrainTimeout+closeGrace)
	defer cancel()
	return errors.Join(err, n.Err(), n.Close(closing))
}
