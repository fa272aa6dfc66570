>> {"id":1,"jsonrpc":"2.0","method":"ledger_transactionStatus","params":["0x5b75c3f1d2027a6fe15f5a8c1a5f264ce383b3ee587bcbd561ef8e347844650e"]}
<< {"jsonrpc":"2.0","id":1,"result":{"status":"included","blockHash":"0xa29d619ff701975c904440accdb9e76bcc233b44b5abb4c960901a54def1737f"}}
