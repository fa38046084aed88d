package starlingv1

// Unknown returns the message's encoded unknown fields. It is equivalent to
// ProtoReflect().GetUnknown(), which is too slow for the hot path: that call takes longer than
// encoding the whole message.
func (x *ItemAddress) Unknown() []byte    { return x.unknownFields }
func (x *SessionReplies) Unknown() []byte { return x.unknownFields }
func (x *SessionReply) Unknown() []byte   { return x.unknownFields }
func (x *OwnReply) Unknown() []byte       { return x.unknownFields }
func (x *GetResponse) Unknown() []byte    { return x.unknownFields }
func (x *Version) Unknown() []byte        { return x.unknownFields }
func (x *PutResponse) Unknown() []byte    { return x.unknownFields }
func (x *Dot) Unknown() []byte            { return x.unknownFields }
func (x *Settle) Unknown() []byte         { return x.unknownFields }
func (x *GetRequest) Unknown() []byte     { return x.unknownFields }
func (x *PutRequest) Unknown() []byte     { return x.unknownFields }
func (x *OwnRequest) Unknown() []byte     { return x.unknownFields }
func (x *ItemKey) Unknown() []byte        { return x.unknownFields }
