// Command load runs a client workload against a cluster during an upgrade. The tests in test/compat
// build it with the client library of an earlier release. It also builds with the current library,
// which ensures that the API it calls is not removed.
//
// It prints one line per operation: "done" on success, or "gave up" if all attempts failed. A line
// that starts with "strange" reports an error that node restarts do not explain. When stdin is
// closed, it stops and writes its history.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/workload"
)

func main() {
	addrs := flag.String("addrs", "", "client addresses of the nodes, separated by commas")
	file := flag.String("history", "", "file to write the history to")
	flag.Parse()
	if err := run(context.Background(), strings.Split(*addrs, ","), *file); err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, addrs []string, file string) error {
	// One node at a time is down, so omit the profiles that would wait for all three replicas.
	profiles := slices.DeleteFunc(workload.Profiles, func(p workload.Profile) bool { return max(p.R, p.W) == workload.Replicas })
	l, err := workload.Start(ctx, addrs, workload.Options{
		Sessions: len(profiles), Profiles: profiles,
		ThinkTime: 20 * time.Millisecond, Timeout: 5 * time.Second, MaxAttempts: 1000,
		OnOpEnd: func(op *history.Op) {
			if op.Outcome == history.Done {
				fmt.Println("done")
			} else {
				fmt.Printf("gave up %s of %s after %d tries: %s\n", op.Kind, op.Key, op.Attempts, op.Error)
			}
		},
		OnCallFailure: func(op *history.Op, err error) {
			if !isTransient(err) {
				fmt.Printf("strange %s of %s: %v\n", op.Kind, op.Key, err)
			}
		},
	})
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	return errors.Join(err, writeHistory(file, &history.Run{Buckets: workload.Buckets(), Ops: l.Finish()}))
}

// isTransient reports whether err is transient: a node restart or a busy machine can cause it.
func isTransient(err error) bool {
	// In clients before 0.8, the error of a read that has lost its connection matches no sentinel.
	var failure *client.Error
	if errors.As(err, &failure) && failure.Reason == "" && failure.Code == codes.Unavailable {
		return true
	}
	return slices.ContainsFunc([]error{
		client.ErrUnavailable, client.ErrQuorum, client.ErrOutcomeUnknown, client.ErrOverloaded, client.ErrConnect, context.DeadlineExceeded,
	}, func(is error) bool { return errors.Is(err, is) })
}

func writeHistory(name string, run *history.Run) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(history.Write(file, run), file.Close())
}
