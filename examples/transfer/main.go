// Command transfer moves money between two accounts in a transaction, and prints their balances.
//
//	go run ./examples/transfer -id order-17 -amount 30
//
// Running it again with the same ID within ten minutes does not move the money twice.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/starling-db/starling/client"
)

const bucket = "accounts"

var (
	ann = client.ItemRef{Bucket: bucket, Key: client.NewKey("ann", "")}
	bob = client.ItemRef{Bucket: bucket, Key: client.NewKey("bob", "")}

	errInsufficientFunds = errors.New("insufficient funds")
)

func main() {
	addr := flag.String("addr", "127.0.0.1:7400", "address of a node")
	id := flag.String("id", "", "idempotency token of the transfer")
	amount := flag.Int64("amount", 30, "amount that Ann pays Bob")
	flag.Parse()
	if err := run(context.Background(), os.Stdout, *addr, *id, *amount); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer, addr, id string, amount int64) error {
	c, err := client.Open(ctx, []string{addr})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := openAccounts(ctx, c); err != nil {
		return err
	}
	if err := transfer(ctx, c, id, amount); err != nil {
		return err
	}
	return printBalances(ctx, out, c)
}

// openAccounts creates the accounts that do not exist yet, with a balance of 100.
func openAccounts(ctx context.Context, c *client.Client) error {
	if _, err := c.EnsureBucket(ctx, client.Bucket{Name: bucket, Conflict: client.ConflictLinearizable}); err != nil {
		return err
	}
	for _, account := range []client.ItemRef{ann, bob} {
		_, err := c.Put(ctx, bucket, account.Key, []byte("100"), client.IfAbsent())
		if err != nil && !errors.Is(err, client.ErrPrecondition) {
			return err
		}
	}
	return nil
}

func transfer(ctx context.Context, c *client.Client, id string, amount int64) error {
	if amount <= 0 {
		return errors.New("the amount must be positive")
	}
	_, err := c.Transactions().WithToken(id).Write(ctx, []client.Action{
		ann.Add(-amount, client.IfAtLeast(amount)),
		bob.Add(amount, client.IfPresent()),
	})
	if position, rejected := client.FailedAction(err); rejected && position == 0 {
		return errInsufficientFunds
	}
	return err
}

// printBalances uses a snapshot, because a transfer could commit between two separate reads.
func printBalances(ctx context.Context, out io.Writer, c *client.Client) error {
	accounts := []client.ItemRef{ann, bob}
	results, err := c.Transactions().Get(ctx, accounts)
	if err != nil {
		return err
	}
	for i, result := range results {
		balance, err := result.Value()
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s: %s\n", accounts[i].Key.Partition, balance)
	}
	return nil
}
