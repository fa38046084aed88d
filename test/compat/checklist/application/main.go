// Command application uses a cluster until its stdin is closed, and then checks every write that it has made. It
// exits with 1 at the first failed call or wrong result. Its arguments are the hosts, separated by commas, and the
// directory of its certificate, which may be empty.
//
// The tests build it with the previous release's library. The programs beside it do the same in other languages.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
)

var buckets = []string{"app-siblings", "app-lww", "app-linearizable"}

func main() {
	if err := run(context.Background(), strings.Split(os.Args[1], ","), os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, hosts []string, certDir string) error {
	var opts []client.Option
	if certDir != "" {
		config, err := client.LoadTLS(certDir)
		if err != nil {
			return err
		}
		opts = append(opts, client.WithTLS(config))
	}
	for i := range hosts {
		hosts[i] += ":7400"
	}
	c, err := client.Open(ctx, hosts, opts...)
	if err != nil {
		return err
	}
	stopped, stop := context.WithCancel(ctx)
	go func() { // ends with stdin or with the process
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	rounds := 0
	for ; stopped.Err() == nil; time.Sleep(250 * time.Millisecond) {
		rounds++
		if err := runRound(ctx, c, rounds); err != nil {
			return fmt.Errorf("round %d: %w", rounds, err)
		}
		if rounds == 1 {
			fmt.Println("ready")
		}
	}
	for n := 1; n <= rounds; n++ {
		want := strconv.Itoa(n)
		if n%2 == 1 && n < rounds {
			want = ""
		}
		for _, bucket := range buckets {
			if err := expect(ctx, c, bucket, key(n), want); err != nil {
				return err
			}
		}
	}
	fmt.Println("checked", rounds, "rounds")
	return c.Close()
}

func key(name any) client.Key { return client.NewKey(fmt.Sprint("go-", name), "") }

// runRound creates an item and overwrites another one in each bucket. An even round deletes the previous round's item.
func runRound(ctx context.Context, c *client.Client, n int) error {
	value := strconv.Itoa(n)
	for _, bucket := range buckets {
		for _, k := range []client.Key{key(n), key("last")} {
			if _, err := c.Set(ctx, bucket, k, []byte(value)); err != nil {
				return err
			}
		}
		if n%2 == 0 {
			if _, err := c.Delete(ctx, bucket, key(n-1)); err != nil {
				return err
			}
		}
		if err := expect(ctx, c, bucket, key("last"), value); err != nil {
			return err
		}
	}
	if _, err := c.Add(ctx, "app-linearizable", key("rounds"), 1); err != nil {
		return err
	}
	return expect(ctx, c, "app-linearizable", key("rounds"), value)
}

// expect reads an item, which must be absent if want is empty.
func expect(ctx context.Context, c *client.Client, bucket string, k client.Key, want string) error {
	result, err := c.Get(ctx, bucket, k)
	if err != nil {
		return err
	}
	if got, err := result.Value(); err != nil && !errors.Is(err, client.ErrNotFound) || string(got) != want {
		return fmt.Errorf("%s in %s is %q (%v), want %q", k.Partition, bucket, got, err, want)
	}
	return nil
}
