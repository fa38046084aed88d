package devcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// The keys and buckets of the shopping cart (a set) and the counter that the tour writes.
	tourCartKey, tourCartBucket       = "cart:42", "collections"
	tourCounterKey, tourCounterBucket = "visits", "counters"

	// tourPartitionDuration is the duration of the network partition that isolates one node. After
	// requesting the partition, the tour waits tourPartitionDelay for it to take effect.
	tourPartitionDuration = 2 * time.Second
	tourPartitionDelay    = 400 * time.Millisecond
)

// demoNetworkPartition is the tour step that writes a set and a counter on both sides of a network
// partition, and shows that the writes merge afterward.
func (t *tour) demoNetworkPartition(ctx context.Context) error {
	t.narrate("Sets, maps and counters merge concurrent writes automatically. Here are a shopping cart and a counter:")
	for _, words := range [][]string{{"element", "add", tourCartKey, "milk"}, {"counter", "add", tourCounterKey, "1"}} {
		if _, err := t.runCommand(ctx, append(words, "-w", "all")...); err != nil {
			return err
		}
	}
	// An ordinary client would route around the isolated node. Create one client per node instead,
	// each of which sends all requests to that node.
	nodes := make(map[string]*client.Client)
	for _, n := range t.cluster.Servers {
		conn, err := grpc.NewClient("passthrough:///"+n.Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }() // fails only if it is already closed
		nodes[n.Name] = client.Through(conn)
	}
	if err := t.writeOnBothSides(ctx, nodes); err != nil {
		return err
	}
	t.narrate("The network partition ends, and the replicas merge:")
	if err := retry(ctx, func(ctx context.Context) error {
		return checkBothSidesMerged(ctx, nodes[t.entryNode.Name])
	}); err != nil {
		return err
	}
	for _, words := range [][]string{{"element", "list", tourCartKey}, {"counter", "get", tourCounterKey}} {
		if _, err := t.runCommand(ctx, words...); err != nil {
			return err
		}
	}
	t.printVerified("the cart has the elements from both sides, and each increment counted once.")
	return nil
}

// writeOnBothSides creates a network partition, and writes the cart and the counter on both sides
// of it. The isolated node is an owner of both keys. Such a node always exists, because each key
// has three owners among five nodes.
func (t *tour) writeOnBothSides(ctx context.Context, nodes map[string]*client.Client) error {
	cartOwners, cartErr := ownerNames(ctx, nodes[t.entryNode.Name], tourCartBucket, tourCartKey)
	counterOwners, counterErr := ownerNames(ctx, nodes[t.entryNode.Name], tourCounterBucket, tourCounterKey)
	if err := errors.Join(cartErr, counterErr); err != nil {
		return err
	}
	shared := slices.IndexFunc(cartOwners, func(name string) bool { return slices.Contains(counterOwners, name) })
	if shared < 0 {
		return errors.New("the cart and the counter have no owner in common")
	}
	isolated := cartOwners[shared]
	other := func(owners []string) string { return owners[(slices.Index(owners, isolated)+1)%len(owners)] }
	t.narrate("The tour cuts %s off from the other nodes for %v. Clients on both sides keep writing with W = 1:\n",
		isolated, tourPartitionDuration)
	err := retry(ctx, func(ctx context.Context) error {
		// Make sure that the node knows the new buckets. It cannot learn of them once it is
		// isolated.
		for _, bucket := range []string{tourCartBucket, tourCounterBucket} {
			if _, err := nodes[isolated].Locate(ctx, bucket, []byte(tourCartKey)); err != nil {
				return err
			}
		}
		return nodes[isolated].Disturb(ctx, isolated, client.Isolate, tourPartitionDuration)
	})
	if err != nil {
		return err
	}
	workers.Sleep(ctx, tourPartitionDelay)
	for _, side := range []struct {
		name, cartNode, counterNode, element string
		delta                                int64
	}{
		{"minority", isolated, isolated, "bread", 10},
		{"majority", other(cartOwners), other(counterOwners), "eggs", 100},
	} {
		one := client.Consistency(client.One)
		counter := nodes[side.counterNode].Counter(tourCounterBucket, client.NewKey(tourCounterKey, ""))
		_, cartErr := nodes[side.cartNode].Collection(tourCartBucket, tourCartKey).Add(ctx, side.element, one)
		_, counterErr := counter.Add(ctx, side.delta, one)
		value, readErr := counter.Value(ctx, one)
		if err := errors.Join(cartErr, counterErr, readErr); err != nil {
			return err
		}
		t.print(fmt.Sprintf("%s side: added %s to the cart and %d to the counter, which reads %d there\n",
			side.name, side.element, side.delta, value))
	}
	return nil
}

func ownerNames(ctx context.Context, c *client.Client, bucket, partitionKey string) (names []string, err error) {
	l, err := c.Locate(ctx, bucket, []byte(partitionKey))
	if err != nil {
		return nil, err
	}
	for _, p := range l.Preference {
		if p.Owner {
			names = append(names, p.Name)
		}
	}
	return names, nil
}

// checkBothSidesMerged checks that the owners together have the writes from both sides of the
// partition.
func checkBothSidesMerged(ctx context.Context, c *client.Client) error {
	all := []client.CallOption{client.R(client.All), client.Strict()}
	var elements []string
	for element, err := range c.Collection(tourCartBucket, tourCartKey).Elements(ctx, all...) {
		if err != nil {
			return err
		}
		elements = append(elements, element)
	}
	if want := []string{"bread", "eggs", "milk"}; !slices.Equal(elements, want) {
		return fmt.Errorf("the cart has %q, expected %q", elements, want)
	}
	value, err := c.Counter(tourCounterBucket, client.NewKey(tourCounterKey, "")).Value(ctx, all...)
	if err == nil && value != 111 {
		err = fmt.Errorf("the counter is %d, expected 111", value)
	}
	return err
}
