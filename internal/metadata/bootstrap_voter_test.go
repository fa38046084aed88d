package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// newTestVoter returns the voter of node 2 in a three-node cluster, and a valid vote request from
// node 0.
func newTestVoter(t *testing.T) (bootstrapVoter, *peerpb.Propose) {
	t.Helper()
	c := newCluster(t, 3, func(o *Options) { o.ExpectedMembers = 3 })
	var members []Candidate
	for i := range 3 {
		members = append(members, Candidate{NodeAttributes: c.attributes(nodeID(i))})
	}
	d, err := c.node(0).bootstrap.newCluster(members)
	if err != nil {
		t.Fatal(err)
	}
	own, err := emptyDocument("test")
	if err != nil {
		t.Fatal(err)
	}
	proposer := nodeID(0)
	return bootstrapVoter{self: nodeID(2), cluster: "test", expectedMembers: 3, doc: own}, &peerpb.Propose{
		Step: peerpb.Propose_STEP_VOTE, ProposalId: bytes.Repeat([]byte{1}, proposalIDLen),
		FounderId: proposer[:], Document: d.Bytes(),
	}
}

// editProposal applies f to the cluster metadata in a proposal.
func editProposal(t *testing.T, p *peerpb.Propose, f func(*peerpb.ClusterDocument)) {
	t.Helper()
	d := new(peerpb.ClusterDocument)
	if err := proto.Unmarshal(p.GetDocument(), d); err != nil {
		t.Fatal(err)
	}
	f(d)
	raw, err := marshalDeterministic(d)
	if err != nil {
		t.Fatal(err)
	}
	p.Document = raw
}

func TestAVoterVotesOnce(t *testing.T) {
	v, p := newTestVoter(t)
	r, err := v.handle(nodeID(0), p)
	if err != nil || !r.granted || r.vote == nil || r.docToAdopt != nil {
		t.Fatalf("first vote: %+v, %v", r, err)
	}
	v.vote = r.vote
	if r, err := v.handle(nodeID(0), p); err != nil || !r.granted || r.vote != v.vote {
		t.Errorf("asked again: %+v, %v", r, err)
	}
	rival := proto.CloneOf(p)
	id := nodeID(1)
	rival.FounderId, rival.ProposalId = id[:], bytes.Repeat([]byte{2}, proposalIDLen)
	if r, err := v.handle(id, rival); err != nil || r.granted || r.votedFor != nodeID(0) || r.vote != v.vote {
		t.Errorf("a rival: %+v, %v", r, err)
	}
	rival.Step = peerpb.Propose_STEP_CANCEL
	if r, err := v.handle(id, rival); err != nil || !r.granted || r.vote != v.vote {
		t.Errorf("the rival cancels its own: %+v, %v", r, err)
	}
	rival.Step = peerpb.Propose_STEP_DECIDE
	if r, err := v.handle(id, rival); !errors.Is(err, ErrBootstrapRejected) || r.docToAdopt != nil {
		t.Errorf("DECIDE from the rival: %+v, %v", r, err)
	}
	p.Step = peerpb.Propose_STEP_DECIDE
	if r, err := v.handle(nodeID(0), p); err != nil || r.docToAdopt == nil {
		t.Errorf("the decision: %+v, %v", r, err)
	}
	p.Step = peerpb.Propose_STEP_CANCEL
	if r, err := v.handle(nodeID(0), p); err != nil || !r.granted || r.vote != nil {
		t.Errorf("the proposer cancels: %+v, %v", r, err)
	}
}

func TestVoterValidatesProposal(t *testing.T) {
	for what, c := range map[string]struct {
		mutate func(t *testing.T, v *bootstrapVoter, p *peerpb.Propose)
		want   error // nil: no error and no grant
	}{
		"a short proposal id": {func(_ *testing.T, _ *bootstrapVoter, p *peerpb.Propose) { p.ProposalId = p.ProposalId[1:] }, ErrBootstrapRejected},
		"another's proposal":  {func(_ *testing.T, _ *bootstrapVoter, p *peerpb.Propose) { p.FounderId = bytes.Repeat([]byte{9}, 16) }, ErrBootstrapRejected},
		"no step":             {func(_ *testing.T, _ *bootstrapVoter, p *peerpb.Propose) { p.Step = 0 }, ErrBootstrapRejected},
		"garbage":             {func(_ *testing.T, _ *bootstrapVoter, p *peerpb.Propose) { p.Document = []byte("garbage") }, ErrMalformed},
		"no document":         {func(_ *testing.T, _ *bootstrapVoter, p *peerpb.Propose) { p.Document = nil }, ErrMalformed},
		"another cluster's": {func(t *testing.T, _ *bootstrapVoter, p *peerpb.Propose) {
			editProposal(t, p, func(d *peerpb.ClusterDocument) { d.Name = "another" })
		}, ErrConflict},
		"no cluster ID": {func(t *testing.T, _ *bootstrapVoter, p *peerpb.Propose) {
			editProposal(t, p, func(d *peerpb.ClusterDocument) { d.ClusterId, d.Epochs, d.Buckets = nil, nil, nil })
		}, ErrBootstrapRejected},
		"without this node":    {func(_ *testing.T, v *bootstrapVoter, _ *peerpb.Propose) { v.self = ring.NodeID{77} }, ErrNotMember},
		"already bootstrapped": {func(t *testing.T, v *bootstrapVoter, p *peerpb.Propose) { v.doc = bootstrappedDocument(t) }, ErrBootstrapRejected},
		"to one with data":     {func(_ *testing.T, v *bootstrapVoter, _ *peerpb.Propose) { v.hasClusterID = true }, ErrBootstrapRejected},
		"of another size": {
			func(_ *testing.T, v *bootstrapVoter, _ *peerpb.Propose) { v.expectedMembers = 5 }, nil,
		},
		"no --bootstrap-expect": {
			func(_ *testing.T, v *bootstrapVoter, _ *peerpb.Propose) { v.expectedMembers = 0 }, nil,
		},
		"changed under its id": {func(t *testing.T, v *bootstrapVoter, p *peerpb.Propose) {
			v.vote = &peerpb.Vote{ProposalId: p.GetProposalId(), FounderId: p.GetFounderId(), Document: p.GetDocument()}
			editProposal(t, p, func(d *peerpb.ClusterDocument) { d.ClusterId[0]++ })
		}, ErrBootstrapRejected},
		"decided, not voted for": {func(_ *testing.T, _ *bootstrapVoter, p *peerpb.Propose) { p.Step = peerpb.Propose_STEP_DECIDE }, ErrBootstrapRejected},
		"decided, but changed": {func(t *testing.T, v *bootstrapVoter, p *peerpb.Propose) {
			v.vote = &peerpb.Vote{ProposalId: p.GetProposalId(), FounderId: p.GetFounderId(), Document: p.GetDocument()}
			p.Step = peerpb.Propose_STEP_DECIDE
			editProposal(t, p, func(d *peerpb.ClusterDocument) { d.ClusterId[0]++ })
		}, ErrBootstrapRejected},
		"decided for another cluster": {func(t *testing.T, v *bootstrapVoter, p *peerpb.Propose) {
			v.doc, p.Step = bootstrappedDocument(t), peerpb.Propose_STEP_DECIDE
		}, ErrBootstrapRejected},
	} {
		v, p := newTestVoter(t)
		c.mutate(t, &v, p)
		r, err := v.handle(nodeID(0), p)
		if r.granted || r.docToAdopt != nil || r.vote != v.vote || !errors.Is(err, c.want) {
			t.Errorf("%s: %+v, %v", what, r, err)
		}
	}
}

func bootstrappedDocument(t *testing.T) *Document {
	for u := newDocumentGenerator(t, 5); ; {
		if d := u.generate(t); d.Bootstrapped() {
			return d
		}
	}
}

func TestErrorMessages(t *testing.T) {
	for want, err := range map[string]error{
		"2 of 3 members must be alive, but only 1 are alive; nothing was changed": &MajorityError{
			Op: opCreate, Bucket: "b", RequiredAcks: 2, LiveMembers: 1, Members: 3, NotAttempted: true,
		},
		"stored on only 1 members, but must be stored on 2 of the 3 members (3 are alive)": &MajorityError{
			Op: opDrop, Bucket: "b", RequiredAcks: 2, ReceivedAcks: 1, LiveMembers: 3,
			Members: 3, Causes: []MemberError{{"n1", errMessageLost}},
		},
		`bucket "b": unknown bucket`:                   fmt.Errorf("bucket %q: %w", "b", ErrUnknownBucket),
		`bucket "b": n must be`:                        &InvalidSettingError{"b", "n", "must be 1 to 7"},
		"epoch 4 is x on this node and y on the other": &ConflictError{"epoch 4", "x", "y"},
		"malformed cluster metadata: torn":             malformedErrorf("torn"),
		"torn: the message was lost":                   malformedErrorf("torn: %w", errMessageLost),
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%T says %q, want %q in it", err, err, want)
		}
	}
}
