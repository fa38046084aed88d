import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.protobuf.ByteString;
import io.github.starling_db.starling.v1.*;
import io.grpc.*;
import java.nio.ByteBuffer;
import java.util.*;

/** Sets and reads an item until it is interrupted. The argument is HOST:PORT, where HOST resolves to all nodes. */
public final class Example {
  static ManagedChannel connect(String address) {
    // gRPC repeats a call on another node after a second of silence, or at once if a node is unavailable.
    // List only methods that are safe to repeat. Numbers in a service config must be doubles.
    var hedging = Map.of(
        "name", List.of(
            Map.of("service", "starling.v1.KV", "method", "Get"),
            Map.of("service", "starling.v1.KV", "method", "Put")),
        "hedgingPolicy", Map.of("maxAttempts", 5.0, "hedgingDelay", "1s", "nonFatalStatusCodes", List.of("UNAVAILABLE")));
    return ManagedChannelBuilder.forTarget("dns:///" + address)
        .usePlaintext()
        .defaultLoadBalancingPolicy("round_robin") // the default sends all calls to one node
        .defaultServiceConfig(Map.of("methodConfig", List.of(hedging)))
        .enableRetry()
        // A frozen node keeps its connections open, so only a ping takes it out of the rotation.
        .keepAliveTime(10, SECONDS).keepAliveTimeout(3, SECONDS).keepAliveWithoutCalls(true)
        .build();
  }

  /** Returns a UUIDv7, by which the nodes recognize the copies of one write. */
  static ByteString newRequestId() {
    UUID random = UUID.randomUUID();
    long timeAndVersion = (System.currentTimeMillis() << 16) | 0x7000 | (random.getMostSignificantBits() & 0xfff);
    return ByteString.copyFrom(ByteBuffer.allocate(16).putLong(timeAndVersion).putLong(random.getLeastSignificantBits()).array());
  }

  /** Replaces all values of an item. After any error, one of the copies may still have taken effect. */
  static void set(KVGrpc.KVBlockingStub kv, ItemKey key, String value) {
    // gRPC sends identical copies without telling the caller, so this call cannot promise to outwait them: attempt and
    // expires_ms stay unset. The node then asks the item's owners before it lets a copy replace a recent value, and
    // fails with REQUEST_TOO_OLD if too few answer.
    kv.withDeadlineAfter(10, SECONDS).put(PutRequest.newBuilder()
        .setBucket("default").setKey(key).setValue(ByteString.copyFromUtf8(value))
        .setContext(ByteString.copyFromUtf8("*")).setRequestId(newRequestId()).build());
  }

  /** Returns the values of an item. It has several after concurrent writes. */
  static List<String> get(KVGrpc.KVBlockingStub kv, ItemKey key) {
    GetResponse item = kv.withDeadlineAfter(10, SECONDS).get(GetRequest.newBuilder().setBucket("default").setKey(key).build());
    return item.getVersionsList().stream().map(version -> version.getValue().toStringUtf8()).toList();
  }

  public static void main(String[] args) throws InterruptedException {
    KVGrpc.KVBlockingStub kv = KVGrpc.newBlockingStub(connect(args[0])); // share one channel among all threads
    ItemKey key = ItemKey.newBuilder().setPartitionKey(ByteString.copyFromUtf8("java")).build();
    for (int i = 1; ; i++) {
      try {
        set(kv, key, "v" + i);
        System.out.println("set v" + i + ", read " + get(kv, key));
      } catch (StatusRuntimeException e) {
        System.out.println("failed at v" + i + ": " + e.getMessage());
      }
      Thread.sleep(100);
    }
  }
}
