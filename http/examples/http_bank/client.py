"""Calls the example at the URL in the first argument, through the client that `.ci/http` generates."""

import sys
from uuid import uuid4

from bank_client import Client
from bank_client.api.account import (
    account_balance_get,
    account_close,
    account_deposit,
    account_search_get,
    account_statement_get,
    account_withdraw,
)
from bank_client.api.card import card_block, card_owner_get
from bank_client.models import (
    AccountCloseBody,
    AccountDepositBody,
    AccountWithdrawBody,
    AccountWithdrawResponse409,
    CardBlockBody,
    DeclinedTooLittle,
    GristmillError,
    NoteInput,
    Order,
)


def main(url: str) -> None:
    client = Client(url, raise_on_unexpected_status=True, httpx_args={"trust_env": False})
    name = "alice & bob/ö"

    rent = AccountDepositBody(cents=100, note=NoteInput(text="rent"))
    for _ in range(2):
        assert account_deposit.sync(name, client=client, body=rent, idempotency_key="first") == 100
    reused = account_deposit.sync(name, client=client, body=AccountDepositBody(cents=1), idempotency_key="first")
    assert isinstance(reused, GristmillError) and reused.code == "INVALID_ARGUMENT", reused

    refused = account_withdraw.sync(name, client=client, body=AccountWithdrawBody(cents=130))
    assert isinstance(refused, AccountWithdrawResponse409) and not refused.may_have_committed, refused
    assert isinstance(refused.refusal, DeclinedTooLittle) and refused.refusal.too_little.missing == 30, refused

    found = account_search_get.sync(name, client=client, text="en", limit=5, order=Order.NEWEST)
    assert isinstance(found, list) and [entry.cents for entry in found] == [100], found
    events = account_statement_get.sync(name, client=client)
    assert isinstance(events, str) and '"rent"' in events and "event: end" in events, events

    assert account_close.sync_detailed(name, client=client, body=AccountCloseBody()).status_code == 200
    assert account_balance_get.sync(name, client=client) == 0

    card = uuid4()
    assert [card_block.sync(name, card, 1, client=client, body=CardBlockBody()) for _ in range(2)] == [False, True]
    assert card_owner_get.sync(name, card, 1, client=client) == name
    print("the generated client works")


if __name__ == "__main__":
    main(sys.argv[1])
