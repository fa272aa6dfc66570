>> {"id":1,"jsonrpc":"2.0","method":"ledger_verify","params":["earliest","latest"]}
<< {"jsonrpc":"2.0","id":1,"result":{"fromBlock":"0x0","toBlock":"0x2","blockHash":"0x7729484f1134779ac776f15682821668586368f191360e94465831d8cd02d472","transactions":"0x2","logEntries":"0x1","executed":"0x2","stateRoots":"0x2"}}
