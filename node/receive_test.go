package node

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestListsAreCountedBeforeDecoding(t *testing.T) {
	t.Parallel()
	g := startLoginNode(t)
	conn := g.dialClientPort(g.tlsConfigFor(userIdentity("admin"), time.Hour))
	for method, request := range map[string]proto.Message{
		pb.KV_BatchGet_FullMethodName:              &pb.BatchGetRequest{Keys: []*pb.ItemKey{{}}},
		pb.KV_BatchPut_FullMethodName:              &pb.BatchPutRequest{Items: []*pb.BatchPutItem{{}}},
		pb.KV_BatchDelete_FullMethodName:           &pb.BatchDeleteRequest{Items: []*pb.BatchDeleteItem{{}}},
		pb.KV_Touch_FullMethodName:                 &pb.TouchRequest{Versions: []*pb.Dot{{}}},
		pb.Transactions_Transact_FullMethodName:    &pb.TransactRequest{Actions: []*pb.TransactAction{{}}},
		pb.Transactions_TransactGet_FullMethodName: &pb.TransactGetRequest{Items: []*pb.TransactItem{{}}},
		pb.Indexes_QueryIndex_FullMethodName:       &pb.QueryIndexRequest{Equal: []string{""}},
		pb.Cluster_ChangeRights_FullMethodName:     &pb.ChangeRightsRequest{Grants: []*pb.Grant{{}}},
	} {
		element, err := proto.Marshal(request)
		if err != nil {
			t.Fatal(err)
		}
		err = conn.Invoke(t.Context(), method, rawRequest(bytes.Repeat(element, 400_000)), &emptypb.Empty{})
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "too many elements") {
			t.Errorf("%s was decoded: %v", method, err)
		}
	}
}

// rawRequest returns a message whose encoding is b.
func rawRequest(b []byte) proto.Message {
	m := &emptypb.Empty{}
	m.ProtoReflect().SetUnknown(b)
	return m
}

// The request is not valid protobuf, so the error shows whether the node tried to decode it.
func TestLargeUploadNeedsADataPermission(t *testing.T) {
	t.Parallel()
	g := startLoginNode(t)
	conn := g.dialClientPort(g.tlsConfigFor(userIdentity("app"), time.Hour))
	ctx := metadata.AppendToOutgoingContext(t.Context(), frames.RequestSizeHeader, "2097152")
	request := rawRequest(bytes.Repeat([]byte{0xff}, 2<<20))
	err := conn.Invoke(ctx, pb.KV_BatchGet_FullMethodName, request, &emptypb.Empty{})
	if status.Code(err) != codes.PermissionDenied {
		t.Errorf("without permissions: got %v", err)
	}
	g.grant(&pb.Grant{To: "app", Right: pb.Right_RIGHT_READ, Bucket: "default", Prefix: []byte("a")})
	err = conn.Invoke(ctx, pb.KV_BatchGet_FullMethodName, request, &emptypb.Empty{})
	if status.Code(err) != codes.InvalidArgument {
		t.Errorf("with a permission: got %v", err)
	}
}

func TestIdleCallsHoldNoMemory(t *testing.T) {
	t.Parallel()
	g := startLoginNode(t)
	conn := g.dialClientPort(g.tlsConfigFor(userIdentity("admin"), time.Hour))
	idle, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	idle = metadata.AppendToOutgoingContext(idle, frames.RequestSizeHeader, "1000000000")
	for range 100 {
		_, err := conn.NewStream(idle, &grpc.StreamDesc{ClientStreams: true}, pb.KV_Put_FullMethodName)
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	put := &pb.PutRequest{Key: &pb.ItemKey{PartitionKey: []byte("k")}, Value: make([]byte, 2<<20)}
	if _, err := pb.NewKVClient(conn).Put(ctx, put); err != nil {
		t.Error(err)
	}
}
