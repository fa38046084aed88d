package client

import (
	"errors"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestAccessKeyFromOlderNode(t *testing.T) {
	token, err := accessKeyFromProto("create a token", &pb.CreateTokenResponse{Token: "slt1_x", Id: "id"})
	if !errors.Is(err, ErrUnsupported) || token != (Token{}) {
		t.Errorf("got %v and %v, want no token and ErrUnsupported", token, err)
	}
}
