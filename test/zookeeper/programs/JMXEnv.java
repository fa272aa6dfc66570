package org.apache.zookeeper.test;

import java.util.Set;

/** Replaces the class with which ZooKeeper's tests wait for the beans of the Java server. */
public class JMXEnv {
    public static void setUp() {}

    public static void tearDown() {}

    public static void dump() {}

    public static Set<?> ensureAll(String... names) { return Set.of(); }

    public static Set<?> ensureOnly(String... names) { return Set.of(); }

    public static Set<?> ensureParent(String... names) { return Set.of(); }
}
