package growth

import (
	"fmt"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
)

func TestModelDetectsWrongItems(t *testing.T) {
	for want, stored := range map[string]model{
		"<nil>": {0, 7, gone}, "lost": {gone, 7, gone}, "stale": {0, 0, gone},
		"resurrected": {0, 7, 0}, "unknown": {0, 7, gone, 0},
	} {
		err := model{0, 7, gone}.verify(func(yield func(client.Item, error) bool) {
			for i, version := range stored {
				item := client.Item{Key: modelKey(i), Versions: []client.Version{{Value: stored.item(i).Value}}}
				if version != gone && !yield(item, nil) {
					return
				}
			}
		})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("stored %v: got %v, want %s", stored, err, want)
		}
	}
}
