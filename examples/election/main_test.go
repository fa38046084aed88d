package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/lease"
)

func Example() {
	log.SetOutput(os.Stdout)
	log.SetFlags(0)
	cluster, err := clienttest.Open(clienttest.Options{Nodes: 1})
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	c := cluster.Client()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: "plans", Conflict: client.ConflictLinearizable}); err != nil {
		log.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- runElection(ctx, c, "ann") }()
	if _, err := c.WaitChange(ctx, "plans", client.NewKey("next", ""), client.Dot{}); err != nil {
		log.Fatal(err)
	}
	leader, err := lease.NewElection(c, "planner").Leader(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(leader.Label, "wrote a plan")
	cancel()
	fmt.Println(errors.Is(<-ended, context.Canceled))
	// Output:
	// ann wrote a plan
	// ann is no longer the leader: the lease was released
	// true
}
