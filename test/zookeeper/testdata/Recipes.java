import java.util.ArrayList;
import java.util.List;
import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.framework.recipes.nodes.GroupMember;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.framework.recipes.shared.SharedCount;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.CreateMode;

/** Uses Curator's recipes with several clients, and fails if a recipe does not keep its promise. */
class Recipes {
    static final int CLIENTS = 4;
    static final int ROUNDS = 10;
    static final List<CuratorFramework> clients = new ArrayList<>();
    static final ExecutorService threads = Executors.newCachedThreadPool();

    interface Work {
        void run(int client) throws Exception;
    }

    public static void main(String[] args) throws Exception {
        for (int i = 0; i < CLIENTS; i++) {
            CuratorFramework client = CuratorFrameworkFactory.newClient(args[0], 10_000, 10_000, new RetryForever(50));
            client.start();
            clients.add(client);
        }
        mutex();
        readWriteLock();
        semaphore();
        counter();
        queue();
        latch();
        barrier();
        cache();
        group();
        transaction();
        for (CuratorFramework client : clients) {
            client.close();
        }
        threads.shutdown();
        System.out.println("ok");
    }

    /** all lets every client do the same at the same time. */
    static void all(Work work) throws Exception {
        List<Future<?>> running = new ArrayList<>();
        for (int i = 0; i < CLIENTS; i++) {
            int client = i;
            running.add(threads.submit(() -> {
                work.run(client);
                return null;
            }));
        }
        for (Future<?> f : running) {
            f.get(2, TimeUnit.MINUTES);
        }
    }

    static void check(boolean good, String what) {
        if (!good) {
            throw new AssertionError(what);
        }
    }

    /** synced returns a client whose next read sees all answered writes. Without sync, a read may be old. */
    static CuratorFramework synced(int client) throws Exception {
        clients.get(client).getZookeeperClient().getZooKeeper().sync("/", (code, path, context) -> {}, null);
        return clients.get(client);
    }

    static void mutex() throws Exception {
        AtomicInteger inside = new AtomicInteger();
        int[] count = {0};
        all(client -> {
            InterProcessMutex mutex = new InterProcessMutex(clients.get(client), "/recipes/mutex");
            for (int i = 0; i < ROUNDS; i++) {
                mutex.acquire();
                check(inside.incrementAndGet() == 1, "two clients have the mutex");
                count[0]++;
                inside.decrementAndGet();
                mutex.release();
            }
        });
        check(count[0] == CLIENTS * ROUNDS, "lost updates under a mutex");
    }

    static void readWriteLock() throws Exception {
        AtomicInteger readers = new AtomicInteger();
        AtomicInteger writers = new AtomicInteger();
        all(client -> {
            InterProcessReadWriteLock lock = new InterProcessReadWriteLock(clients.get(client), "/recipes/rw");
            for (int i = 0; i < ROUNDS; i++) {
                if ((i + client) % 3 == 0) {
                    lock.writeLock().acquire();
                    check(writers.incrementAndGet() == 1 && readers.get() == 0, "a writer is not alone");
                    writers.decrementAndGet();
                    lock.writeLock().release();
                } else {
                    lock.readLock().acquire();
                    readers.incrementAndGet();
                    check(writers.get() == 0, "a reader beside a writer");
                    readers.decrementAndGet();
                    lock.readLock().release();
                }
            }
        });
    }

    static void semaphore() throws Exception {
        AtomicInteger leases = new AtomicInteger();
        all(client -> {
            InterProcessSemaphoreV2 semaphore = new InterProcessSemaphoreV2(clients.get(client), "/recipes/semaphore", 2);
            for (int i = 0; i < ROUNDS; i++) {
                Lease lease = semaphore.acquire();
                check(leases.incrementAndGet() <= 2, "three leases of two");
                leases.decrementAndGet();
                semaphore.returnLease(lease);
            }
        });
    }

    static void counter() throws Exception {
        all(client -> {
            DistributedAtomicLong counter = new DistributedAtomicLong(clients.get(client), "/recipes/counter", new RetryForever(1));
            for (int i = 0; i < ROUNDS; i++) {
                check(counter.increment().succeeded(), "an increment failed");
            }
        });
        DistributedAtomicLong counter = new DistributedAtomicLong(synced(0), "/recipes/counter", new RetryForever(1));
        check(counter.get().postValue() == CLIENTS * ROUNDS, "the counter is " + counter.get().postValue());

        SharedCount shared = new SharedCount(clients.get(0), "/recipes/shared", 3);
        shared.start();
        shared.setCount(5);
        SharedCount other = new SharedCount(synced(1), "/recipes/shared", 0);
        other.start();
        check(other.getCount() == 5, "the shared count is " + other.getCount());
        shared.close();
        other.close();
    }

    static void queue() throws Exception {
        TreeSet<String> taken = new TreeSet<>();
        all(client -> {
            SimpleDistributedQueue queue = new SimpleDistributedQueue(clients.get(client), "/recipes/queue");
            for (int i = 0; i < ROUNDS; i++) {
                queue.offer((client + "-" + i).getBytes());
            }
            for (int i = 0; i < ROUNDS; i++) {
                String item = new String(queue.take());
                synchronized (taken) {
                    check(taken.add(item), "item " + item + " was taken twice");
                }
            }
        });
        check(taken.size() == CLIENTS * ROUNDS, taken.size() + " items");
    }

    /** latch lets the leader leave until every client has led. */
    static void latch() throws Exception {
        AtomicInteger leaders = new AtomicInteger();
        all(client -> {
            LeaderLatch latch = new LeaderLatch(clients.get(client), "/recipes/leader", "client " + client);
            latch.start();
            latch.await();
            check(leaders.incrementAndGet() == 1, "two leaders");
            leaders.decrementAndGet();
            latch.close();
        });
    }

    static void barrier() throws Exception {
        AtomicInteger entered = new AtomicInteger();
        all(client -> {
            DistributedDoubleBarrier barrier = new DistributedDoubleBarrier(clients.get(client), "/recipes/barrier", CLIENTS);
            entered.incrementAndGet();
            barrier.enter();
            check(entered.get() == CLIENTS, "the barrier opened for " + entered.get());
            barrier.leave();
        });
    }

    /** cache follows a tree through persistent recursive watches. */
    static void cache() throws Exception {
        CuratorFramework client = clients.get(0);
        client.create().creatingParentsIfNeeded().forPath("/recipes/cache");
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        CuratorCache cache = CuratorCache.build(clients.get(1), "/recipes/cache");
        CountDownLatch ready = new CountDownLatch(1);
        cache.listenable().addListener(new org.apache.curator.framework.recipes.cache.CuratorCacheListener() {
            @Override
            public void event(Type type, org.apache.curator.framework.recipes.cache.ChildData before, org.apache.curator.framework.recipes.cache.ChildData now) {
                events.add(type + " " + (now == null ? before : now).getPath());
            }

            @Override
            public void initialized() {
                ready.countDown();
            }
        });
        cache.start();
        check(ready.await(1, TimeUnit.MINUTES), "the cache is not ready");
        check("NODE_CREATED /recipes/cache".equals(events.poll(1, TimeUnit.MINUTES)), "no event for the root");
        client.create().forPath("/recipes/cache/a", "1".getBytes());
        expect(events, "NODE_CREATED /recipes/cache/a");
        client.setData().forPath("/recipes/cache/a", "2".getBytes());
        expect(events, "NODE_CHANGED /recipes/cache/a");
        client.delete().forPath("/recipes/cache/a");
        expect(events, "NODE_DELETED /recipes/cache/a");
        cache.close();
    }

    static void expect(BlockingQueue<String> events, String want) throws Exception {
        String got = events.poll(1, TimeUnit.MINUTES);
        check(want.equals(got), "event " + got + ", not " + want);
    }

    /** group keeps ephemeral nodes for members, and creates a node again that somebody deletes. */
    static void group() throws Exception {
        List<GroupMember> members = new ArrayList<>();
        for (int i = 0; i < CLIENTS; i++) {
            members.add(new GroupMember(clients.get(i), "/recipes/group", "member " + i));
            members.get(i).start();
        }
        await(() -> members.get(0).getCurrentMembers().size() == CLIENTS, "not all members are there");
        members.get(1).close();
        await(() -> members.get(0).getCurrentMembers().size() == CLIENTS - 1, "a member that left is still there");

        PersistentNode node = new PersistentNode(clients.get(0), CreateMode.EPHEMERAL, false, "/recipes/node", new byte[0]);
        node.start();
        check(node.waitForInitialCreate(1, TimeUnit.MINUTES), "the node was not created");
        clients.get(1).delete().forPath("/recipes/node");
        await(() -> clients.get(1).checkExists().forPath("/recipes/node") != null, "the node is not created again");
        node.close();
    }

    interface Condition {
        boolean holds() throws Exception;
    }

    static void await(Condition condition, String what) throws Exception {
        for (int i = 0; i < 6000 && !condition.holds(); i++) {
            Thread.sleep(10);
        }
        check(condition.holds(), what);
    }

    static void transaction() throws Exception {
        CuratorFramework client = clients.get(0);
        client.transaction().forOperations(
            client.transactionOp().create().forPath("/recipes/transaction", "1".getBytes()),
            client.transactionOp().setData().forPath("/recipes/transaction", "2".getBytes()),
            client.transactionOp().create().forPath("/recipes/transaction/child"));
        try {
            client.transaction().forOperations(
                client.transactionOp().delete().forPath("/recipes/transaction/child"),
                client.transactionOp().check().withVersion(7).forPath("/recipes/transaction"));
            check(false, "a transaction with a wrong version succeeded");
        } catch (org.apache.zookeeper.KeeperException.BadVersionException expected) {
            check(client.checkExists().forPath("/recipes/transaction/child") != null, "a refused transaction deleted a node");
        }
    }
}
