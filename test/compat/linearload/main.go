// Command linearload runs a workload on a linearizable bucket and a lease during an upgrade. The
// tests in test/compat build it with the client library of the latest release.
//
// It prints "done" for every operation whose outcome is known; any other line reports a failure.
// When stdin is closed, it stops and writes its history.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/lines"
	"github.com/starling-db/starling/test/workload"
)

func main() {
	addrs := flag.String("addrs", "", "client addresses of the nodes, separated by commas")
	file := flag.String("history", "", "file to write the history to")
	flag.Parse()
	if err := run(context.Background(), strings.Split(*addrs, ","), *file); err != nil {
		fmt.Fprintln(os.Stderr, "linearload:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, addrs []string, name string) error {
	began := time.Now()
	recorder := history.NewRecorder(func() time.Duration { return time.Since(began) })
	l, err := lines.Start(ctx, addrs, lines.Options{
		Sessions: 4, ThinkTime: 30 * time.Millisecond, Timeout: 5 * time.Second, MaxAttempts: 1000, Recorder: recorder,
		OnOpEnd: func(op *history.Op) {
			if op.Outcome == history.Done || op.ConditionFailed {
				fmt.Println("done")
			} else {
				fmt.Printf("gave up %s of %s after %d tries: %s\n", op.Kind, op.Key, op.Attempts, op.Error)
			}
		},
	})
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	for _, violation := range l.Finish() {
		fmt.Println(violation)
	}
	if err != nil {
		return err
	}
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	buckets := map[string]history.Bucket{lines.Bucket: {Policy: history.Linear, N: workload.Replicas}}
	return errors.Join(history.Write(file, &history.Run{Buckets: buckets, Ops: recorder.Ops()}), file.Close())
}
