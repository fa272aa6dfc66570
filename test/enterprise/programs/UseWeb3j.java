import java.io.File;
import java.math.BigInteger;
import java.util.*;
import java.util.concurrent.*;
import org.web3j.abi.FunctionEncoder;
import org.web3j.abi.datatypes.*;
import org.web3j.abi.datatypes.generated.Uint256;
import org.web3j.crypto.Credentials;
import org.web3j.protocol.Web3j;
import org.web3j.protocol.core.*;
import org.web3j.protocol.core.methods.request.EthFilter;
import org.web3j.protocol.core.methods.response.TransactionReceipt;
import org.web3j.protocol.http.HttpService;
import org.web3j.tx.*;
import org.web3j.tx.gas.*;
import tools.jackson.databind.ObjectMapper;

/** Uses a token with web3j's defaults. Arguments: the URL, a private key, and the token's artifact. */
public class UseWeb3j {
  static final ContractGasProvider GAS = new StaticGasProvider(BigInteger.ZERO, DefaultGasProvider.GAS_LIMIT);

  /** What web3j's generator makes of an ERC-20 token, as far as it is used here. */
  public static class Token extends Contract {
    protected Token(String address, Web3j web3j, TransactionManager manager, ContractGasProvider gas) {
      super("", address, web3j, manager, gas);
    }

    static Token deploy(Web3j web3j, TransactionManager manager, String code) throws Exception {
      var arguments = FunctionEncoder.encodeConstructor(List.of(new Utf8String("Coin"), new Utf8String("C"), new Uint256(1_000_000)));
      return deployRemoteCall(Token.class, web3j, manager, GAS, code, arguments).send();
    }

    TransactionReceipt transfer(long amount) throws Exception {
      return executeRemoteCallTransaction(payment(amount)).send();
    }
  }

  static Function payment(long amount) {
    return new Function("transfer", List.of(new Address("0xb0b"), new Uint256(amount)), List.of());
  }

  public static void main(String[] args) {
    try {
      run(Web3j.build(new HttpService(args[0])), Credentials.create(args[1]), new ObjectMapper().readTree(new File(args[2])).get("bytecode").asString());
      System.exit(0);
    } catch (Throwable e) {
      e.printStackTrace();
      System.exit(1);
    }
  }

  static void run(Web3j web3j, Credentials account, String code) throws Exception {
    var manager = new RawTransactionManager(web3j, account, web3j.ethChainId().send().getChainId().longValue());
    var token = Token.deploy(web3j, manager, code);
    // Jackson calls every getter of the deployment's block, and a getter throws if its field is missing.
    new ObjectMapper().writeValueAsString(web3j.ethGetBlockByHash(token.getTransactionReceipt().get().getBlockHash(), true).send().getBlock());

    // A listener has handled the deployment, and resumes after it.
    var heard = new LinkedBlockingQueue<String>();
    var next = DefaultBlockParameter.valueOf(token.getTransactionReceipt().get().getBlockNumber().add(BigInteger.ONE));
    web3j.ethLogFlowable(new EthFilter(next, DefaultBlockParameterName.LATEST, token.getContractAddress()))
        .subscribe(log -> heard.add(log.getTransactionHash()), e -> heard.add(e.toString()));

    Set<String> sent = ConcurrentHashMap.newKeySet();
    long slowest = 0;
    for (int i = 0; i < 9; i++) {
      long begun = System.nanoTime();
      sent.add(token.transfer(1).getTransactionHash());
      slowest = Math.max(slowest, System.nanoTime() - begun);
    }

    // Eight threads share the account. Each repeats a payment whose nonce another thread has taken.
    var payments = new ArrayList<Callable<Boolean>>();
    for (int i = 0; i < 80; i++) {
      var input = FunctionEncoder.encode(payment(100 + i));
      payments.add(() -> {
        while (true) {
          var answer = manager.sendTransaction(BigInteger.ZERO, BigInteger.valueOf(100_000), token.getContractAddress(), input, BigInteger.ZERO);
          if (!answer.hasError()) return sent.add(answer.getTransactionHash());
          var message = answer.getError().getMessage();
          if (!message.matches("(nonce too low|replacement transaction underpriced).*")) throw new AssertionError(message);
        }
      });
    }
    for (var payment : Executors.newFixedThreadPool(8).invokeAll(payments)) payment.get();
    var last = token.transfer(1).getTransactionHash();
    int receipts = 0;
    for (var hash : sent) {
      if (web3j.ethGetTransactionReceipt(hash).send().getTransactionReceipt().isPresent()) receipts++;
    }

    // A refused payment must have no event, and no event may come twice.
    int events = 0;
    for (String hash; !last.equals(hash = heard.poll(1, TimeUnit.MINUTES)); events++) {
      if (hash == null || !sent.remove(hash)) throw new AssertionError("after " + events + " events: " + hash);
    }
    System.out.printf("receipts %d events %d slowest %d%n", receipts, events, slowest);
  }
}
