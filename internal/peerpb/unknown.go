package peerpb

// Unknown returns the message's encoded unknown fields. It is equivalent to
// ProtoReflect().GetUnknown(), which is too slow for the hot path: that call takes longer than
// encoding the whole message.
func (x *Frame) Unknown() []byte           { return x.unknownFields }
func (x *PeerRequest) Unknown() []byte     { return x.unknownFields }
func (x *WriteState) Unknown() []byte      { return x.unknownFields }
func (x *ReadState) Unknown() []byte       { return x.unknownFields }
func (x *PeerReply) Unknown() []byte       { return x.unknownFields }
func (x *WriteStateReply) Unknown() []byte { return x.unknownFields }
func (x *ReadStateReply) Unknown() []byte  { return x.unknownFields }
func (x *VoteItem) Unknown() []byte        { return x.unknownFields }
func (x *VoteItemReply) Unknown() []byte   { return x.unknownFields }
func (x *Ballot) Unknown() []byte          { return x.unknownFields }
