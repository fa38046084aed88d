// Command watch mirrors the bucket "notes" in memory and prints the number of items in it.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/starling-db/starling/client"
)

func main() {
	ctx := context.Background()
	c, err := client.Open(ctx, []string{"127.0.0.1:7400"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	notes := map[string][]string{} // a note with siblings has several values
	for changes, err := range c.Watch(ctx, "notes", client.WatchOptions{Beginning: true}) {
		if err != nil {
			log.Fatal(err)
		}
		for _, event := range changes.Events {
			// An event may be stale or miss a sibling, so read the current item. A strict read is never stale.
			item, err := c.Get(ctx, "notes", event.Key, client.R(client.Quorum), client.Strict())
			if err != nil {
				log.Fatal(err)
			}
			key := event.Key.String()
			delete(notes, key)
			for _, version := range item.Versions {
				if !version.Tombstone {
					notes[key] = append(notes[key], string(version.Value))
				}
			}
		}
		if !changes.Until.IsZero() {
			fmt.Println(len(notes), "notes")
		}
	}
}
