package admin

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	defaultDrillListLimit = 20
	maxDrillListLimit     = 100
)

// RecordDrill stores the report of a disaster recovery drill in the backup archive.
func (s *backupHandler) RecordDrill(ctx context.Context, req *pb.RecordDrillRequest) (*pb.RecordDrillResponse, error) {
	d := req.GetDrill()
	if d.GetBegunMs() <= 0 {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "the drill report has no start time")
	}
	if size := proto.Size(d); size > backup.MaxDrillBytes {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the drill report is too large: %d bytes (maximum %d)", size, backup.MaxDrillBytes)
	}
	if err := s.backup.Drills.Record(ctx, d); err != nil {
		return nil, archiveRPCError(err)
	}
	s.log.Info("drill finished", "problems", d.GetProblems())
	return &pb.RecordDrillResponse{}, nil
}

// ListDrills returns reports of drills from the archive.
func (s *backupHandler) ListDrills(ctx context.Context, req *pb.ListDrillsRequest) (*pb.ListDrillsResponse, error) {
	limit := int(min(cmp.Or(req.GetLimit(), defaultDrillListLimit), maxDrillListLimit))
	drills, err := s.backup.Drills.List(ctx, req.GetCluster(), limit)
	if err != nil {
		return nil, archiveRPCError(err)
	}
	return &pb.ListDrillsResponse{Drills: drills}, nil
}
