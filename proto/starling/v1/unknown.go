package starlingv1

// Unknown returns the message's encoded unknown fields. It is equivalent to
// ProtoReflect().GetUnknown(), which is too slow for the hot path: that call takes longer than
// encoding the whole message.
func (x *Frame) Unknown() []byte           { return x.unknownFields }
func (x *PeerRequest) Unknown() []byte     { return x.unknownFields }
func (x *WriteState) Unknown() []byte      { return x.unknownFields }
func (x *ReadState) Unknown() []byte       { return x.unknownFields }
func (x *ItemAddress) Unknown() []byte     { return x.unknownFields }
func (x *PeerReply) Unknown() []byte       { return x.unknownFields }
func (x *WriteStateReply) Unknown() []byte { return x.unknownFields }
func (x *ReadStateReply) Unknown() []byte  { return x.unknownFields }
func (x *SessionReplies) Unknown() []byte  { return x.unknownFields }
func (x *SessionReply) Unknown() []byte    { return x.unknownFields }
func (x *OwnReply) Unknown() []byte        { return x.unknownFields }
func (x *GetResponse) Unknown() []byte     { return x.unknownFields }
func (x *Version) Unknown() []byte         { return x.unknownFields }
func (x *PutResponse) Unknown() []byte     { return x.unknownFields }
func (x *Dot) Unknown() []byte             { return x.unknownFields }
func (x *GetRequest) Unknown() []byte      { return x.unknownFields }
func (x *PutRequest) Unknown() []byte      { return x.unknownFields }
func (x *OwnRequest) Unknown() []byte      { return x.unknownFields }
func (x *ItemKey) Unknown() []byte         { return x.unknownFields }
func (x *VoteItem) Unknown() []byte        { return x.unknownFields }
func (x *VoteItemReply) Unknown() []byte   { return x.unknownFields }
func (x *Ballot) Unknown() []byte          { return x.unknownFields }
