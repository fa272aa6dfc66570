>> {"id":1,"jsonrpc":"2.0","method":"eth_getBlockTransactionCountByHash","params":["0x7ea444f583a026a06fc35ebcbdd7389855a7917cdeed56306e451c16579c5224"]}
<< {"jsonrpc":"2.0","id":1,"result":"0x6"}
