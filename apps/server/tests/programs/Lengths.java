import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.util.LongSummaryStatistics;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;

/** An HTTP server with a thread pool, for tests/servers/web.rs. */
public class Lengths {
    public static void main(String[] arguments) throws Exception {
        var lists = new ConcurrentHashMap<String, LongSummaryStatistics>();
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])), 64);
        server.setExecutor(Executors.newFixedThreadPool(4));
        server.createContext("/", exchange -> {
            var lengths = lists.computeIfAbsent(exchange.getRequestURI().getPath(), path -> new LongSummaryStatistics());
            var body = exchange.getRequestBody().readAllBytes();
            if (exchange.getRequestMethod().equals("PUT")) {
                lengths.accept(body.length);
            }
            var reply = String.format("%d %d\n%s %d %s %d %s\n", lengths.getCount(), lengths.getSum(), UUID.randomUUID(),
                System.nanoTime(), new Object(), Runtime.getRuntime().freeMemory(), Thread.currentThread()).getBytes();
            exchange.sendResponseHeaders(200, reply.length);
            exchange.getResponseBody().write(reply);
            exchange.close();
        });
        server.start();
    }
}
