import pytest

from matriarch.insights.sqlite.parameters import find_parameters

COLUMNS = {"User": ["id", "email"], "Job": ["id", "userId", "due date"]}


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ("`main`.`Job`.`id` = ? AND `main`.`User`.`id` = ?", ["Job.id", "User.id"]),
        ("j.id = ?1 AND u.ID = $2", ["Job.id", "User.id"]),
        ('"due date" BETWEEN :first AND @last', ["Job.due date", "Job.due date"]),
        ("userId IN (?,?) AND lower(email) LIKE ('%?' || ?)", ["Job.userId", "Job.userId", "User.email"]),
        ("? = j.id /* email = ? */", ["Job.id"]),
    ],
)
def test_each_parameter_gets_its_column(condition, expected):
    sql, parameters = find_parameters(f"SELECT email FROM User u, Job AS j WHERE {condition}", COLUMNS)
    assert [".".join(parameter.column) for parameter in parameters] == expected
    assert not set(sql) & set(":@$12")
