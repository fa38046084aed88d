package node

import (
	"reflect"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestEveryPeerRequestHasOneRoute(t *testing.T) {
	routes := make(map[reflect.Type]int)
	for _, route := range peerRoutes(&Node{}, nil) {
		routes[route.bodyType]++
	}
	fields := new(pb.PeerRequest).ProtoReflect().Descriptor().Oneofs().ByName("body").Fields()
	for i := range fields.Len() {
		var req pb.PeerRequest
		req.ProtoReflect().Mutable(fields.Get(i))
		if n := routes[reflect.TypeOf(req.GetBody())]; n != 1 {
			t.Errorf("request %s has %d routes, want 1", fields.Get(i).Name(), n)
		}
	}
	if len(routes) != fields.Len() {
		t.Errorf("the table has %d request types, but the protocol has %d", len(routes), fields.Len())
	}
}
