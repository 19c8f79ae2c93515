// Registers as "web", and watches that service. Run it with: java Main.java
// In your application, parse the response with a JSON library: the JDK has none.
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.*;
import java.net.http.*;
import java.time.Duration;

public class Main {
    static final String API = "http://127.0.0.1:8500/v1";
    static final String WATCH = "/health/service/web?passing&stale&wait=1m&index=";
    static final String TOKEN =
        System.getenv().getOrDefault("CONSUL_HTTP_TOKEN", "");
    static final String SERVICE = """
        {"Name": "web", "Port": 8080,
         "Check": {"TCP": ":8080", "Interval": "1s"}}""";
    static final HttpClient CLIENT =
        HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    static volatile boolean stopping;

    static HttpResponse<String> send(String method, String path, String body)
            throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create(API + path))
            .header("X-Consul-Token", TOKEN)
            .timeout(Duration.ofSeconds(90))
            .method(method, HttpRequest.BodyPublishers.ofString(body))
            .build();
        var response = CLIENT.send(request, HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() != 200) throw new IOException(response.body());
        return response;
    }

    static void registerAndWatch() throws IOException, InterruptedException {
        send("PUT", "/agent/service/register", SERVICE);
        for (var index = "0"; ; ) {
            var response = send("GET", WATCH + index, "");
            index = response.headers().firstValue("X-Consul-Index").orElseThrow();
            var count = response.body().split("AggregatedStatus").length - 1;
            System.out.println("healthy instances: " + count);
        }
    }

    static void deregister() {
        stopping = true;
        try {
            send("PUT", "/agent/service/deregister/web", "");
        } catch (IOException | InterruptedException error) {
            System.err.println(error);
        }
        try {
            Thread.sleep(5000);
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }
    }

    public static void main(String[] args) throws Exception {
        var server = HttpServer.create(new InetSocketAddress(8080), 0);
        server.createContext("/", call -> call.sendResponseHeaders(200, -1));
        server.start();
        Runtime.getRuntime().addShutdownHook(new Thread(Main::deregister));

        while (!stopping) {
            try {
                registerAndWatch();
            } catch (IOException error) {
                System.err.println(error);
                Thread.sleep(1000);
            }
        }
    }
}
