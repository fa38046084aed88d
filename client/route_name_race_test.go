package client

import (
	"sync"
	"testing"
)

// A connection can look up a name while a failure at that name is being handled.
func TestNameShrinksDuringAFailure(t *testing.T) {
	const addr = "%" // no spare can be created, so each round is quick and starts without one
	p, e := newPool(defaultOptions(), nil), &endpoint{addr: addr, host: new(hostName)}
	p.endpoints[addr] = e
	stop := make(chan struct{})
	var lookups sync.WaitGroup
	lookups.Go(func() {
		ips := []string{"127.0.0.1", "127.0.0.2"}
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
				e.host.learn(ips[:1+i%2], 0)
			}
		}
	})
	defer lookups.Wait()
	defer close(stop)
	for range 100_000 {
		p.moveToNextIP(e)
	}
	if p.endpoints[addr] != e {
		t.Error("the endpoint was replaced, although no spare can be created")
	}
}
