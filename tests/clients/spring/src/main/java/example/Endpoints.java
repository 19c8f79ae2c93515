package example;

import java.net.InetAddress;
import java.net.UnknownHostException;
import org.springframework.cloud.client.loadbalancer.DeferringLoadBalancerInterceptor;
import org.springframework.core.env.Environment;
import org.springframework.http.client.JdkClientHttpRequestFactory;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

@RestController
class Endpoints {
    private final Environment environment;
    private final RestClient client;

    Endpoints(Environment environment, DeferringLoadBalancerInterceptor loadBalancer) {
        this.environment = environment;
        // This is the interceptor of @LoadBalanced. Eureka's own client would use a builder with that annotation, too.
        this.client = RestClient.builder()
                .requestFactory(new JdkClientHttpRequestFactory())
                .requestInterceptor(loadBalancer)
                .build();
    }

    @GetMapping("/host")
    String host() throws UnknownHostException {
        return InetAddress.getLocalHost().getHostName();
    }

    @GetMapping("/call/{service}")
    String call(@PathVariable String service) {
        return client.get().uri("http://{service}/host", service).retrieve().body(String.class);
    }

    @GetMapping("/greeting")
    String greeting() {
        return environment.getRequiredProperty("greeting");
    }
}
