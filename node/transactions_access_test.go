package node

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestTransactionPermissions checks the permissions that each transaction action requires. One user
// holds every combination of permissions, each on its own key prefix. The action under test comes
// second, to show that the node checks more than the first action.
func TestTransactionPermissions(t *testing.T) {
	t.Parallel()
	const read, write, remove, all = 1, 2, 4, 7
	g, ctx := startSecureNode(t, keepDefaultConfig), t.Context()
	ledger := &pb.Bucket{Name: "ledger", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR}
	if _, _, err := g.metadataManager.Catalog().Create(ctx, ledger); err != nil {
		t.Fatal(err)
	}
	var grants []*pb.Grant
	for granted := range all + 1 {
		for i, right := range []pb.Right{pb.Right_RIGHT_READ, pb.Right_RIGHT_WRITE, pb.Right_RIGHT_DELETE} {
			if granted&(1<<i) != 0 {
				grants = append(grants,
					&pb.Grant{To: "ann", Right: right, Bucket: "ledger", Prefix: fmt.Append(nil, granted)})
			}
		}
	}
	g.grant(grants...)
	ann := pb.NewTransactionsClient(g.dialClientPort(g.tlsConfigFor(userIdentity("ann"), time.Hour)))
	allowed := &pb.TransactAction{Bucket: "ledger", Key: itemKey("7/first"), Write: &pb.TransactAction_Add{Add: 1}}
	for granted := range all + 1 {
		key := itemKey(fmt.Sprint(granted, "/k"))
		check := func(request any, needed int, err error) {
			want := codes.PermissionDenied
			if granted&needed == needed {
				want = codes.OK
			}
			if status.Code(err) != want {
				t.Errorf("%v with permissions %03b: got %v, want %v", request, granted, err, want)
			}
		}
		for action, needed := range map[*pb.TransactAction]int{
			{Write: &pb.TransactAction_Put{}}:                                  read | write,
			{Write: &pb.TransactAction_Add{}}:                                  read | write,
			{Write: &pb.TransactAction_Touch{Touch: true}}:                     read | write,
			{Write: &pb.TransactAction_Delete{Delete: true}}:                   read | remove,
			{Condition: &pb.Condition{Is: &pb.Condition_Absent{Absent: true}}}: read,
		} {
			action.Bucket, action.Key = "ledger", key
			_, err := ann.Transact(ctx, &pb.TransactRequest{Actions: []*pb.TransactAction{allowed, action}})
			check(action, needed, err)
		}
		_, err := ann.TransactGet(ctx, &pb.TransactGetRequest{Items: []*pb.TransactItem{
			{Bucket: "ledger", Key: allowed.Key}, {Bucket: "ledger", Key: key},
		}})
		check("snapshot", read, err)

		// Only a user who may write an item can make its other writers wait.
		snapshot, err := ann.TransactGet(ctx, &pb.TransactGetRequest{
			Items: []*pb.TransactItem{{Bucket: "ledger", Key: key}}, ForUpdate: true, AfterConflict: true,
		})
		check("snapshot for an update", read, err)
		if hasTurn := len(snapshot.GetTicket()) > 0; err == nil && hasTurn != (granted&write != 0) {
			t.Errorf("with permissions %03b, the snapshot has a turn: %t", granted, hasTurn)
		}
	}

	// Each user has separate idempotency tokens.
	for _, name := range []string{"ann", "admin"} {
		service, token := pb.NewTransactionsClient(g.dialClientPort(g.tlsConfigFor(userIdentity(name), time.Hour))),
			[]byte("shared")
		for _, used := range []bool{false, true} {
			got, err := service.Transact(ctx, &pb.TransactRequest{Token: token})
			if err != nil || got.GetCommitted() != used {
				t.Errorf("token of %s: got %v, %v; want committed = %v", name, got, err, used)
			}
			got, err = service.Transact(ctx, &pb.TransactRequest{Token: token, Actions: []*pb.TransactAction{allowed}})
			if !got.GetCommitted() || got.GetRepeated() != used {
				t.Errorf("transaction of %s: got %v, %v; want repeated = %v", name, got, err, used)
			}
		}
	}
}
