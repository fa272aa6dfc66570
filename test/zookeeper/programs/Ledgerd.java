import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.util.Map;
import org.apache.zookeeper.server.NIOServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;

/** Runs ledgerd on the port of a test's server. That server starts too, because tests wait for it, but has no clients. */
public class Ledgerd extends NIOServerCnxnFactory {
    static {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> ProcessHandle.current().children().forEach(ProcessHandle::destroyForcibly)));
    }

    private int port;
    private volatile Process node;

    @Override
    public void configure(InetSocketAddress address, int maxConnections, int backlog, boolean secure) throws IOException {
        try (ServerSocket free = new ServerSocket(address.getPort(), 1, getLocalAddress().getAddress())) {
            port = free.getLocalPort();
        }
    }

    @Override
    public void startup(ZooKeeperServer server, boolean start) throws IOException, InterruptedException {
        setZooKeeperServer(server);
        server.startdata();
        server.startup();
        String binary = System.getProperty("ledgerd"), home = server.getTxnLogFactory().getSnapDir().getParent() + "/ledgerd";
        if (!new File(home).exists()) {
            String interval = "zookeeper.container_check_interval=" + Integer.getInteger("znode.container.checkIntervalMs", 60_000) + "ms";
            command(binary, "init", "--home", home, "--chain=false", "--apps", "zookeeper", "--app-param", interval).start().waitFor();
        }
        node = command(binary, "start", "--home", home).start();
        if (node.inputReader().lines().noneMatch(line -> line.startsWith("ready"))) {
            throw new IOException("ledgerd has not started");
        }
    }

    private ProcessBuilder command(String... words) {
        ProcessBuilder command = new ProcessBuilder(words).redirectError(ProcessBuilder.Redirect.INHERIT);
        command.environment().putAll(Map.of("LEDGERD_ZOOKEEPER_LISTEN", "127.0.0.1:" + port,
                "LEDGERD_RPC_LISTEN", "127.0.0.1:0", "LEDGERD_APPS_LISTEN", "127.0.0.1:0", "LEDGERD_METRICS_LISTEN", "127.0.0.1:0"));
        return command;
    }

    @Override
    public void start() {
        throw new UnsupportedOperationException("the test needs an ensemble of Java servers");
    }

    @Override
    public void join() throws InterruptedException {
        node.waitFor();
    }

    @Override
    public void shutdown() {
        if (node != null) {
            node.destroyForcibly().onExit().join();
            zkServer.shutdown();
        }
    }

    @Override
    public int getLocalPort() {
        return port;
    }

    @Override
    public InetSocketAddress getLocalAddress() {
        return new InetSocketAddress("127.0.0.1", port);
    }
}
