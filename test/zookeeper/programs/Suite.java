import java.util.List;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.TestSource;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs a class of JUnit tests without the methods in the further arguments, and prints a line for each result. */
public class Suite implements TestExecutionListener {
    private final java.io.PrintStream out = System.out; // some tests replace it

    public static void main(String[] args) {
        PostDiscoveryFilter filter = test -> FilterResult.includedIf(!List.of(args).contains(method(test.getSource().orElse(null))));
        LauncherFactory.create().execute(LauncherDiscoveryRequestBuilder.request()
                .selectors(DiscoverySelectors.selectClass(args[0])).filters(filter)
                .configurationParameter("junit.jupiter.execution.timeout.default", "2m").build(), new Suite());
        System.exit(0);
    }

    private static String method(TestSource source) {
        return source instanceof MethodSource m ? m.getMethodName() : "class";
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        if (test.isTest() || result.getThrowable().isPresent()) {
            out.println("\nRESULT " + method(test.getSource().orElse(null)) + " " + result.getStatus());
            result.getThrowable().ifPresent(cause -> cause.printStackTrace(out));
        }
    }
}
